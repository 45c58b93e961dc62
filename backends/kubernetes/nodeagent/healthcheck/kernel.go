package healthcheck

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/process"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// plainCommandLine is the file from which kernel-install(8) reads the kernel arguments.
const plainCommandLine = "/etc/kernel/cmdline"

var (
	grubCommandLine = regexp.MustCompile(
		`(?m)^\s*(?:export\s+)?GRUB_CMDLINE_LINUX(?:_DEFAULT)?\+?=("(?:[^"\\]|\\(?s:.))*"|'[^']*'|\S*)`)
	// computed matches the words that only a shell could evaluate.
	computed = regexp.MustCompile(`\S*(?:\$\(.*\)|` + "`.*`" + `|\\".*\\"|".*"|[$\\'])\S*`)
)

// declaredArguments returns the kernel arguments that are written literally in the boot loader's configuration files.
// It includes arguments that a later file overrides, as happens on cloud images, because whoever added such an argument
// still expects it to take effect.
func declaredArguments(view *host.View) (arguments []string, _ error) {
	files, err := expand(view, []string{"/etc/default/grub", "/etc/default/grub.d/*.cfg", plainCommandLine})
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		text, err := view.Read(file, maxFileSize)
		if err != nil {
			return nil, err
		}

		if file == plainCommandLine {
			arguments = append(arguments, strings.Fields(string(text))...)
		}

		for _, match := range grubCommandLine.FindAllStringSubmatch(string(text), -1) {
			arguments = append(arguments, strings.Fields(computed.ReplaceAllString(unquote(match[1]), ""))...)
		}
	}

	return arguments, nil
}

// MissingArguments returns the kernel arguments that need a reboot: the spec declares them and the boot loader's files
// have them, but the running kernel does not. It ignores read errors, which the health check of an update reports.
func MissingArguments(root string, spec *v1alpha1.NodeConfigSpec) (missing []string) {
	view, err := host.OpenView(root)
	if err != nil {
		return nil
	}
	defer view.Close() //nolint:errcheck // only read

	declared, _ := declaredArguments(view)
	commandLine, _ := os.ReadFile(filepath.Join(root, "proc/cmdline"))
	pending := without(declared, strings.Fields(string(commandLine)))

	for _, r := range spec.AllResources() {
		if word := r.Params["word"]; slices.Contains(pending, word) && r.Params["ensure"] != "absent" {
			missing = append(missing, word)
		}
	}

	return missing
}

func unquote(value string) string {
	if len(value) >= 2 && strings.ContainsAny(value[:1], `"'`) {
		return value[1 : len(value)-1]
	}

	return value
}

func without(words, others []string) []string {
	return slices.DeleteFunc(slices.Clone(words), func(word string) bool { return slices.Contains(others, word) })
}

// checkKernelArguments fails unless the kernel runs with the arguments that the update has added, and
// without those that it has removed.
func (b Baseline) checkKernelArguments(root string, view *host.View) error {
	declared, err := declaredArguments(view)
	if err != nil || slices.Equal(declared, b.KernelArguments) {
		return err
	}

	commandLine, err := os.ReadFile(filepath.Join(root, "proc/cmdline"))
	if err != nil {
		return err
	}

	remedy := `add "disruption: Reboot" to spec.rollout`
	if b.Boot != process.Boot(root) {
		remedy = "check that the NodeConfig runs update-grub or its equivalent, and that no other file overrides it"
	}

	running := strings.Fields(string(commandLine))

	if missing := without(without(declared, b.KernelArguments), running); len(missing) > 0 {
		return &health.DecisiveError{Err: fmt.Errorf("/proc/cmdline lacks %s: %s", missing[0], remedy)}
	}

	for _, removed := range without(b.KernelArguments, declared) {
		isFromGRUB := removed == "ro" || strings.HasPrefix(removed, "root=")
		if slices.Contains(running, removed) && !isFromGRUB {
			return &health.DecisiveError{Err: fmt.Errorf("/proc/cmdline still has %s: %s", removed, remedy)}
		}
	}

	return nil
}
