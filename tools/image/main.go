// Command image builds Keel's container image, and either pushes it or writes an OCI
// archive to standard output. The build is reproducible and needs neither a container
// engine nor root. make image and make push run it.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintf(os.Stderr, "image: %v\n", err)
		os.Exit(1)
	}
}

// run writes the archive for the arguments.
func run(args []string, out io.Writer) error {
	var r release
	flags := flag.NewFlagSet("image", flag.ContinueOnError)
	flags.StringVar(&r.name, "name", "docker.io/library/keel", "the image's name, with the registry")
	flags.StringVar(&r.version, "version", "", "Keel's version, used as the tag")
	flags.StringVar(&r.commit, "commit", "", "source commit")
	seconds := flags.Int64("time", 0, "commit time in Unix seconds")
	pushing := flags.Bool("push", false, "push the image instead of writing an archive; -name may include a tag")

	flags.Usage = func() {
		_, _ = fmt.Fprintln(flags.Output(), "usage: image -version V -commit C -time SECONDS ARCH=BINARY… >FILE")
		flags.PrintDefaults()
	}

	if err := flags.Parse(args); err != nil {
		return err
	}

	r.created = time.Unix(*seconds, 0).UTC()
	images := map[string]v1.Image{}
	for _, arg := range flags.Args() {
		arch, binary, ok := strings.Cut(arg, "=")
		if !ok {
			return fmt.Errorf("argument %q: want ARCH=BINARY, as in amd64=bin/keel", arg)
		}
		if images[arch] != nil {
			return fmt.Errorf("argument %q: there is a binary for %s already", arg, arch)
		}

		im, err := load(r, arch, binary)
		if err != nil {
			return err
		}

		images[arch] = im
	}

	if len(images) == 0 {
		return fmt.Errorf("there is no binary to put into an image: want ARCH=BINARY, as in amd64=bin/keel")
	}
	if *pushing {
		return push(out, r, images)
	}

	if err := r.check(); err != nil {
		return err
	}

	return archive(out, r, images)
}

// load returns the image for one architecture.
func load(r release, arch, binary string) (v1.Image, error) {
	keel, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}

	if err := static(keel, arch); err != nil {
		return nil, fmt.Errorf("%s: %w", binary, err)
	}

	return newImage(r, arch, keel)
}
