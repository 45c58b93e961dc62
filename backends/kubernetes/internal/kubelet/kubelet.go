// Package kubelet reads the settings of the kubelet that runs on a host.
package kubelet

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/tlspu/keel/core/host"
)

const (
	maxConfigSize = 1 << 20
	// minPodPids is about what runc needs to start a sandbox and one container.
	minPodPids = 16
)

// ErrNotRunning means that the host has no process named kubelet. k3s, for one, has it built in.
var ErrNotRunning = errors.New("no kubelet process found")

// Settings are the fields of a KubeletConfiguration that Keel uses.
type Settings struct {
	ContainerRuntimeEndpoint string `json:"containerRuntimeEndpoint"`
	ResolvConf               string `json:"resolvConf"`
	PodPidsLimit             int64  `json:"podPidsLimit"`
}

// Read returns the settings of the kubelet on the host at root, from its defaults, its configuration
// files and its flags. root must include the host's /proc.
func Read(root string) (Settings, error) {
	args, err := findArgs(root)
	if err != nil {
		return Settings{}, err
	}

	view, err := host.OpenView(root)
	if err != nil {
		return Settings{}, err
	}
	defer view.Close() //nolint:errcheck // only read

	return load(view, args)
}

// findArgs returns the command line of the host's own kubelet, not of one in a container.
func findArgs(root string) ([]string, error) {
	hostRoot, err := os.Stat(root)
	if err != nil {
		return nil, err
	}

	names, err := filepath.Glob(filepath.Join(root, "proc", "[0-9]*", "comm"))
	if err != nil {
		return nil, err
	}

	for _, file := range names {
		if name, _ := os.ReadFile(file); string(name) != "kubelet\n" { // the process may be gone
			continue
		}

		process := filepath.Dir(file)
		ownRoot, rootErr := os.Stat(process + "/root")
		args, argsErr := os.ReadFile(process + "/cmdline")

		if rootErr == nil && argsErr == nil && os.SameFile(hostRoot, ownRoot) {
			return strings.Split(string(args), "\x00"), nil
		}
	}

	return nil, ErrNotRunning
}

func load(view *host.View, args []string) (Settings, error) {
	s := Settings{
		ContainerRuntimeEndpoint: "unix:///run/containerd/containerd.sock",
		ResolvConf:               "/etc/resolv.conf",
	}

	files, err := configFiles(view, args)
	if err != nil {
		return s, err
	}

	for _, file := range files {
		text, err := view.Read(file, maxConfigSize)
		if err != nil {
			return s, err
		}

		if yaml.Unmarshal(text, &s) != nil { // its error may quote a secret
			return s, fmt.Errorf("%s is not a valid KubeletConfiguration", file)
		}
	}

	if value, ok := flag(args, "container-runtime-endpoint"); ok {
		s.ContainerRuntimeEndpoint = value
	}

	if value, ok := flag(args, "resolv-conf"); ok {
		s.ResolvConf = value
	}

	if value, ok := flag(args, "pod-max-pids"); ok {
		s.PodPidsLimit, err = strconv.ParseInt(value, 10, 64)
	}

	return s, err
}

// configFiles returns the files of --config and --config-dir, in the order in which they apply.
func configFiles(view *host.View, args []string) (files []string, err error) {
	if file, _ := flag(args, "config"); file != "" {
		files = append(files, file)
	}

	dir, _ := flag(args, "config-dir")
	if dir == "" {
		return files, nil
	}

	names, err := view.List(dir)
	for _, name := range names {
		if strings.HasSuffix(name, ".conf") {
			files = append(files, path.Join(dir, name))
		}
	}

	return files, err
}

// flag returns the last value of --name.
func flag(args []string, name string) (value string, found bool) {
	for i, arg := range args {
		rest, ok := strings.CutPrefix(arg, "--"+name+"=")
		if ok {
			value = rest
			found = true
		} else if arg == "--"+name && i+1 < len(args) {
			value = args[i+1]
			found = true
		}
	}

	return value, found
}

// CheckPodSettings fails for settings with which a kubelet starts and stays Ready, but starts no
// pod. The runtime never gets to see them, so a pod that is started through the CRI does not either.
func (s Settings) CheckPodSettings(root string) error {
	if s.PodPidsLimit > 0 && s.PodPidsLimit < minPodPids {
		return fmt.Errorf("podPidsLimit is %d, and a pod needs about %d processes to start", s.PodPidsLimit, minPodPids)
	}

	if s.ResolvConf == "" || s.ResolvConf == os.DevNull {
		return nil
	}

	view, err := host.OpenView(root)
	if err != nil {
		return err
	}
	defer view.Close() //nolint:errcheck // only read

	if _, err := view.Read(s.ResolvConf, maxConfigSize); err != nil {
		return fmt.Errorf("resolvConf, which every new pod needs: %w", err)
	}

	return nil
}
