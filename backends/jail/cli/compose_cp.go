package cli

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/moby/go-archive"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/plugin"
)

func composeCopyCommand() plugin.Command {
	return composeCommand(plugin.Command{
		Name:    "cp",
		Args:    "SOURCE DESTINATION",
		Summary: "copy files from or to a running service",
		Long: `Copy a file or a directory, as docker compose cp does. One of the two paths has
the form SERVICE:PATH. Like kubectl cp, this needs tar in the image.`,
		Example: "  keel compose cp db:/tmp/dump.sql .\n  keel compose cp ./theme web:/var/www/",
	}, copySettings{ProjectSettings: projectSettings()}, (*copySettings).run)
}

type copySettings struct {
	ProjectSettings
	Index   int  `flag:"index" usage:"number of the replica, from 1; default: one as the source, and all as the destination"`
	Archive bool `flag:"archive" short:"a" usage:"keep the owners of what is copied to a service"`
}

// splitCopyPath returns no service for a local path.
func splitCopyPath(argument string) (service, file string) {
	service, file, hasService := strings.Cut(argument, ":")
	if !hasService || strings.Contains(service, "/") {
		return "", argument
	}

	return service, "/" + strings.TrimPrefix(file, "/")
}

func (s *copySettings) run(ctx context.Context, env plugin.Env) error {
	const form = "name one local path and one SERVICE:PATH: keel compose cp SOURCE DESTINATION"

	if len(env.Args) != 2 {
		return usage(form)
	}

	source, from := splitCopyPath(env.Args[0])
	destination, to := splitCopyPath(env.Args[1])

	if (source == "") == (destination == "") {
		return usage(form)
	}

	p, err := s.find(ctx, env, []string{source + destination})
	if err != nil {
		return err
	}

	jails, err := p.replicas(ctx, source+destination, s.Index)
	if err != nil {
		return err
	}

	if source != "" {
		return jailFiles{p, jails[0].Name}.download(ctx, from, to)
	}

	for _, jail := range jails {
		if err := (jailFiles{p, jail.Name}).upload(ctx, from, to, s.Archive); err != nil {
			return err
		}
	}

	return nil
}

// jailFiles reaches the files of a jail through its own programs, so none of its symlinks can lead to the host.
type jailFiles struct {
	project *project
	jail    string
}

func (f jailFiles) run(ctx context.Context, in io.Reader, out io.Writer, argv ...string) error {
	env := f.project.env
	env.In = in
	env.Out = out
	env.Err = escapedOnTerminal(env.Err)

	session := execSettings{Client: f.project.Client}

	err := session.run(ctx, env, f.jail, jailapi.Exec{Command: argv, User: "0"})
	if err != nil {
		return fmt.Errorf("run %s in jail %s: %w", argv[0], f.jail, err)
	}

	return nil
}

func (f jailFiles) stat(ctx context.Context, file string) (archive.CopyInfo, error) {
	const script = `if [ -d "$0" ]; then echo directory; elif [ -e "$0" ] || [ -L "$0" ]; then echo file; fi`

	var kind bytes.Buffer
	err := f.run(ctx, strings.NewReader(""), &kind, "sh", "-c", script, file)

	return archive.CopyInfo{Path: file, Exists: kind.Len() > 0, IsDir: kind.String() == "directory\n"}, err
}

func (f jailFiles) download(ctx context.Context, from, to string) error {
	source, err := f.stat(ctx, from)
	if err != nil {
		return err
	}

	if !source.Exists {
		return exitErrorOf(jailapi.NotFound, "jail "+f.jail+" has no "+document.Quote(from))
	}

	dir, name := archive.SplitPathDirEntry(from)

	packed, packing := io.Pipe()
	defer packed.Close() //nolint:errcheck // it ends the command

	go func() {
		_ = packing.CloseWithError(f.run(ctx, strings.NewReader(""), packing, "tar", "-c", "-f", "-", "-C", dir, "--", name))
	}()

	checked := onlyBelow(packed, name)
	defer checked.Close() //nolint:errcheck // read-only

	return archive.CopyTo(checked, source, to)
}

func (f jailFiles) upload(ctx context.Context, from, to string, keepOwners bool) error {
	source, sourceErr := archive.CopyInfoSourcePath(from, false)
	destination, err := f.stat(ctx, to)

	if err := errors.Join(sourceErr, err); err != nil {
		return err
	}

	packed, err := archive.TarResource(source)
	if err != nil {
		return err
	}
	defer packed.Close() //nolint:errcheck // read-only

	dir, renamed, err := archive.PrepareArchiveCopy(packed, source, destination)
	if err != nil {
		return fmt.Errorf("copy %s to %s: %w", from, to, err)
	}
	defer renamed.Close() //nolint:errcheck // read-only

	owners := "-o"
	if keepOwners {
		owners = "--numeric-owner"
	}

	return f.run(ctx, renamed, io.Discard, "tar", "-x", owners, "-f", "-", "-C", dir)
}

// onlyBelow passes on an archive until it has anything but the named file or directory. A hostile jail has its own tar,
// and could otherwise replace the files beside the destination.
func onlyBelow(packed io.Reader, name string) io.ReadCloser {
	checked, out := io.Pipe()

	go func() { _ = out.CloseWithError(copyBelow(tar.NewWriter(out), packed, name)) }()

	return checked
}

func copyBelow(out *tar.Writer, packed io.Reader, name string) error {
	var symlinks []string

	isInside := func(file string) bool {
		return !slices.Contains(strings.Split(file, "/"), "..") && rootfs.Within(path.Join("/", file), path.Join("/", name)) &&
			!rootfs.CoveredBy(path.Dir(path.Join("/", file)), symlinks)
	}

	for in := tar.NewReader(packed); ; {
		h, err := in.Next()

		switch {
		case errors.Is(err, io.EOF):
			_, err = io.Copy(io.Discard, packed) // up to the exit status
			return cmp.Or(err, out.Flush())
		case err != nil:
			return err
		case !isInside(h.Name), h.Typeflag == tar.TypeLink && !isInside(h.Linkname):
			return fmt.Errorf("the jail has sent %s, which was not asked for", document.Quote(h.Name))
		case h.Typeflag == tar.TypeChar, h.Typeflag == tar.TypeBlock:
			continue
		case h.Typeflag == tar.TypeSymlink, h.Typeflag == tar.TypeLink:
			symlinks = append(symlinks, path.Join("/", h.Name))
		}

		// Without setuid and file capabilities, because the copy belongs to this user.
		err = out.WriteHeader(&tar.Header{
			Typeflag: h.Typeflag,
			Name:     h.Name,
			Linkname: h.Linkname,
			Size:     h.Size,
			Mode:     h.Mode & 0o777,
			ModTime:  h.ModTime,
		})
		if err == nil {
			_, err = io.Copy(out, in)
		}

		if err != nil {
			return err
		}
	}
}
