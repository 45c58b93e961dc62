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
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"gopkg.in/yaml.v3"
)

// A boundary has the files and directories whose content may get into an application. keel compose usually runs
// as root, and the Compose file may be someone else's.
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

	for _, allowed := range b {
		dir, err := resolve(allowed)
		if err == nil && strings.HasPrefix(resolved+"/", strings.TrimSuffix(dir, "/")+"/") {
			return nil
		}
	}

	return Finding{
		Key:  key,
		Text: fmt.Sprintf("%s is outside the project: if the application may read it, pass --allow-file %[1]s", resolved),
	}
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

// CheckFiles fails if the active services would get the content of a file that lies neither in the project's
// directory nor at or below one of the allowed paths. Call it before [Convert].
func CheckFiles(project *types.Project, allowed []string) error {
	b := append(boundary{project.WorkingDir}, allowed...)

	var errs []error
	check := func(key, file string) {
		if file != "" {
			errs = append(errs, b.check(key, file))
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
	}

	for _, file := range project.ComposeFiles {
		if file != "-" {
			errs = append(errs, b.checkIncludes(file, project.WorkingDir, project.Environment))
		}
	}

	return errors.Join(errs...)
}

// checkIncludes checks the files from which included projects get variables. The library does not report them,
// but has rejected cycles. variables is nil within an include, where they are not known.
func (b boundary) checkIncludes(file, dir string, variables types.Mapping) error {
	includes, err := readIncludes(file)
	errs := []error{err}

	locate := func(written string) string {
		if variables == nil && strings.Contains(written, "$") {
			errs = append(errs, Finding{Key: "include", Text: "cannot have variables in " + file + ": write the path"})
		}

		name, err := template.SubstituteWithOptions(written, variables.Resolve, template.WithoutLogging)
		errs = append(errs, err)

		if filepath.IsAbs(name) {
			return name
		}

		return filepath.Join(dir, name)
	}

	for _, include := range includes {
		home := filepath.Dir(locate(cmp.Or(include.Path...)))
		if include.ProjectDirectory != "" {
			home = locate(include.ProjectDirectory)
		}

		if len(include.EnvFile) == 0 {
			errs = append(errs, b.check("include", home+"/.env"))
		}

		for _, envFile := range include.EnvFile {
			err := b.check("include.env_file", locate(envFile))
			errs = append(errs, err)
		}

		for _, included := range include.Path {
			err := b.checkIncludes(locate(included), home, nil)
			errs = append(errs, err)
		}
	}

	return errors.Join(errs...)
}

func readIncludes(file string) (all []types.IncludeConfig, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}

	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var top struct{ Include []any }

		err := decoder.Decode(&top)
		if errors.Is(err, io.EOF) {
			return all, nil
		}

		if err != nil {
			return nil, withoutValue(err)
		}

		for i, entry := range top.Include {
			if name, isShort := entry.(string); isShort {
				top.Include[i] = map[string]any{"path": name}
			}
		}

		var includes []types.IncludeConfig
		if err := loader.Transform(top.Include, &includes); err != nil {
			return nil, err
		}

		all = append(all, includes...)
	}
}
