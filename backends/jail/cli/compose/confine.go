package compose

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"gopkg.in/yaml.v3"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// A boundary has the files and directories whose content may get into an application. keel compose usually runs
// as root, and the Compose file may be someone else's. The first is the project's directory.
type boundary []string

// check fails unless a file lies within the boundary once all symlinks are resolved. A missing one passes.
func (b boundary) check(key, file string) error {
	resolved, err := resolve(file)
	if errors.Is(err, fs.ErrNotExist) || resolved == os.DevNull {
		return nil
	}

	if err != nil {
		return Finding{Key: key, Text: err.Error()}
	}

	holdsFile := func(allowed string) bool {
		dir, err := resolve(allowed)

		return err == nil && strings.HasPrefix(resolved+"/", strings.TrimSuffix(dir, "/")+"/")
	}

	problem := "is outside the project"

	switch link := escapingLink(file, b[0]); {
	case slices.ContainsFunc(b[1:], holdsFile), holdsFile(b[0]) && link == "":
		return nil
	case holdsFile(b[0]):
		problem = "is reached through the symlink " + link + ", which a jail may have planted"
	case resolved != file && rootfs.Within(file, b[0]):
		problem += ", behind the symlink " + file + ", which a jail may have planted"
	}

	return Finding{
		Key:  key,
		Text: fmt.Sprintf("%s %s: if the application may read it, pass --allow-file %[1]s", resolved, problem),
	}
}

// isPlainlyOutside reports whether a path leaves a project as it is written, and not through a symlink.
func isPlainlyOutside(file, project string) bool {
	passesProject := slices.Contains(rootfs.Follow(file).Entries, realPath(project))

	return filepath.IsAbs(file) && !passesProject && escapingLink(file, project) == ""
}

// resolve follows symlinks before it cleans a path, as the kernel does.
func resolve(file string) (string, error) {
	if filepath.IsAbs(file) {
		return filepath.EvalSymlinks(file)
	}

	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}

	return filepath.EvalSymlinks(dir + "/" + file)
}

// readFiles fails if the active services would get the content of a file that lies neither in the project's
// directory nor at or below one of the allowed paths. It gives their secrets and configs that content.
func (r *reading) readFiles(project *types.Project, source Source) error {
	b := append(boundary{project.WorkingDir}, source.AllowFiles...)

	var errs []error
	var outside []string // of the current service

	check := func(key, file string) {
		if file == "" {
			return
		}

		r.files = append(r.files, file)
		err := b.check(key, file)

		if err != nil && source.TrustsPaths && isPlainlyOutside(file, project.WorkingDir) {
			outside = append(outside, file)
		} else {
			errs = append(errs, err)
		}
	}

	for _, name := range sortedKeys(project.Services) {
		service := project.Services[name]
		at := "services." + name

		for _, file := range service.EnvFiles {
			check(at+".env_file", file.Path)
		}

		for _, reference := range service.Secrets {
			check(at+".secrets."+reference.Source, project.Secrets[reference.Source].File)
		}

		for _, reference := range service.Configs {
			check(at+".configs."+reference.Source, project.Configs[reference.Source].File)
		}

		service.CustomLabels = service.CustomLabels.Add(apijail.HostFilesLabel, strings.Join(outside, ":"))
		project.Services[name] = service
		outside = nil
	}

	referred := &references{visit: check, extended: map[string]bool{}}

	for _, file := range project.ComposeFiles {
		if file != "-" {
			r.files = append(r.files, file)
			referred.follow(file, project.WorkingDir, project.Environment)
		}
	}

	if err := errors.Join(append(errs, referred.errs...)...); err != nil {
		return err
	}

	return errors.Join(inline("secrets", project.Secrets, r.files), inline("configs", project.Configs, r.files))
}

// inline replaces the names of files that were checked by their content.
func inline[T types.SecretConfig | types.ConfigObjConfig](key string, sources map[string]T, checked []string) error {
	for _, name := range sortedKeys(sources) {
		source := types.FileObjectConfig(sources[name])
		if !slices.Contains(checked, source.File) {
			continue
		}

		content, err := os.ReadFile(source.File)
		if err != nil {
			return Finding{Key: key + "." + name + ".file", Text: err.Error()}
		}

		source.File = ""
		source.Content = string(content)
		sources[name] = T(source)
	}

	return nil
}

// references finds the files behind include and extends, which the library does not report.
type references struct {
	visit    func(key, file string)
	extended map[string]bool // the files whose extends are being followed
	errs     []error
}

// follow visits what a Compose file refers to. The library has rejected cycles of includes. variables is nil within
// an include, where they are not known.
func (r *references) follow(file, dir string, variables types.Mapping) {
	includes, bases, err := readReferences(file)
	r.errs = append(r.errs, err)

	r.followExtends(bases, dir, variables)

	locate := func(written string) string { return r.locate("include", written, dir, variables) }

	for _, include := range includes {
		home := filepath.Dir(locate(cmp.Or(include.Path...)))
		if include.ProjectDirectory != "" {
			home = locate(include.ProjectDirectory)
		}

		if len(include.EnvFile) == 0 {
			r.visit("include", home+"/.env")
		}

		for _, envFile := range include.EnvFile {
			r.visit("include.env_file", locate(envFile))
		}

		for _, written := range include.Path {
			included := locate(written)

			r.visit("include", included)
			r.follow(included, home, nil)
		}
	}
}

func (r *references) followExtends(bases []string, dir string, variables types.Mapping) {
	for _, written := range bases {
		file := r.locate("extends.file", written, dir, variables)
		if r.extended[file] {
			continue
		}

		r.visit("extends.file", file)

		_, further, err := readReferences(file)
		r.errs = append(r.errs, err)

		r.extended[file] = true
		r.followExtends(further, filepath.Dir(file), variables)
		delete(r.extended, file)
	}
}

func (r *references) locate(key, written, dir string, variables types.Mapping) string {
	name, err := template.SubstituteWithOptions(written, variables.Resolve, template.WithoutLogging)
	r.errs = append(r.errs, err)

	isUnknown := variables == nil && strings.Contains(written, "$")
	if isUnknown || strings.HasPrefix(name, "~") {
		r.errs = append(r.errs, Finding{Key: key, Text: written + " cannot have variables or ~ here: write the path"})
	}

	if filepath.IsAbs(name) {
		return name
	}

	return filepath.Join(dir, name)
}

// readReferences returns the includes of a Compose file, and the files that its services extend.
func readReferences(file string) (includes []types.IncludeConfig, bases []string, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, nil, err
	}

	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var top struct {
			Include  []any
			Services map[string]any
		}

		err := decoder.Decode(&top)
		if errors.Is(err, io.EOF) {
			return includes, bases, nil
		}

		if err != nil {
			return nil, nil, withoutValue(err)
		}

		for _, name := range sortedKeys(top.Services) {
			service, _ := top.Services[name].(map[string]any)
			extends, _ := service["extends"].(map[string]any)

			if base, ok := extends["file"].(string); ok && !slices.Contains(bases, base) {
				bases = append(bases, base)
			}
		}

		for i, entry := range top.Include {
			if name, isShort := entry.(string); isShort {
				top.Include[i] = map[string]any{"path": name}
			}
		}

		var more []types.IncludeConfig
		if err := loader.Transform(top.Include, &more); err != nil {
			return nil, nil, err
		}

		includes = append(includes, more...)
	}
}
