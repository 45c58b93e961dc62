package build

import (
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

var (
	comment      = regexp.MustCompile(`(?m)^\s*(#.*)?\n`)
	continuation = regexp.MustCompile("[\\\\`][ \\t\\r]*\\n")

	linkedCopy   = regexp.MustCompile(`(?im)^\s*(COPY|ADD)(\s+--\S+)*\s+--link\b`)
	hereDocument = regexp.MustCompile(`(?im)^\s*(RUN|COPY|ADD)\s.*<<-?["']?\w`)

	// variableImage matches an image that has a variable in its name, and not only in its tag.
	variableImage = regexp.MustCompile(`(?i)(\bFROM(\s+--\S+)*\s+|from=)(\$|[^-\s][^\s:]*\$|[^-\s]\S*/[^\s:]*\$)`)

	frontend     = regexp.MustCompile(`(?im)(?:^\W*syntax\s*=|"syntax"\s*:)[\s"]*([^\s"]*)`)
	usualSyntax  = regexp.MustCompile(`^(docker\.io/)?docker/dockerfile([:@]|$)`)
	runWithFlags = regexp.MustCompile(`(?i)\bRUN((\s+--\S+)+)`)
	addLine      = regexp.MustCompile(`(?im)^\s*(ONBUILD\s+)?ADD(\s+--\S+)*\s+[^-\s].*`)
)

// instructions returns the Dockerfile without comments, and with each instruction on one line.
func (s *Spec) instructions() string {
	return continuation.ReplaceAllString(comment.ReplaceAllString(strings.TrimPrefix(s.Text, "\ufeff"), ""), "")
}

// MayAffect reports whether the order of two builds may matter, because one may use or replace the image of the other.
func (s *Spec) MayAffect(other *Spec) bool {
	isShared := func(tag string) bool { return slices.Contains(other.Tags, tag) }

	return s.mayUse(other) || other.mayUse(s) || slices.ContainsFunc(s.Tags, isShared)
}

func (s *Spec) mayUse(other *Spec) bool {
	if s.Text == "" || variableImage.MatchString(s.instructions()) {
		return true
	}

	inputs := fmt.Sprint(s.instructions(), s.Args, s.Contexts, s.Bases, s.CacheFrom)

	return slices.ContainsFunc(other.Tags, func(tag string) bool {
		name, _, _ := strings.Cut(path.Base(tag), ":")
		return strings.Contains(inputs, name)
	})
}

// CheckConfined returns an error if the build could use the host's network or an SSH agent, or could name a file that
// the caller has not checked. The error is a phrase such as "uses the host's network".
//
// No builder can be told to forbid all of that, so this reads the Dockerfile. It does not see the ONBUILD instructions of
// a base image.
func (s *Spec) CheckConfined() error {
	switch {
	case s.Network != "" && s.Network != "none" && s.Network != "default":
		return fmt.Errorf("uses the network %s", s.Network)
	case len(s.SSH) > 0:
		return errors.New("uses an SSH agent or key")
	case !filepath.IsAbs(s.Context):
		return errors.New("has a remote context")
	case strings.HasSuffix(s.Dockerfile, ".in"):
		return errors.New("has a Dockerfile that ends in .in, in which buildah would include any file")
	case s.Args["BUILDKIT_SYNTAX"] != "":
		return errors.New("replaces the builder's frontend")
	}

	for name, source := range s.Contexts {
		if !filepath.IsAbs(source) && !strings.HasPrefix(source, "docker-image://") {
			return fmt.Errorf("has the remote context %s", name)
		}
	}

	return s.checkDockerfile()
}

func (s *Spec) checkDockerfile() error {
	for _, syntax := range frontend.FindAllStringSubmatch(s.Text, -1) {
		if !usualSyntax.MatchString(syntax[1]) {
			return errors.New("replaces the builder's frontend with a syntax line")
		}
	}

	// The builders remove quotes and escapes from flags and sources.
	text := strings.NewReplacer(`"`, "", "'", "", `\`, "").Replace(s.instructions())

	for _, run := range runWithFlags.FindAllStringSubmatch(text, -1) {
		for flag := range strings.FieldsSeq(run[1]) {
			isSafe := flag == "--network=none" || flag == "--network=default" || flag == "--security=sandbox"
			if !isSafe && (strings.HasPrefix(flag, "--network") || strings.HasPrefix(flag, "--security")) {
				return fmt.Errorf("has RUN %.40s", flag)
			}
		}
	}

	for _, add := range addLine.FindAllString(text, -1) {
		words := strings.Fields(add)
		sources := slices.DeleteFunc(words[:len(words)-1], func(word string) bool { return strings.HasPrefix(word, "--") })

		if strings.Contains(add, "[") {
			sources = strings.Fields(add)
		}

		if strings.ContainsAny(strings.Join(sources, " "), ":$") {
			return errors.New("has an ADD that may download through the host's network, unlike COPY or RUN")
		}
	}

	return nil
}
