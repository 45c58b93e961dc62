// Package kubelet reads the settings of the kubelet that runs on a host.
package kubelet

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/tlspu/keel/backends/kubernetes/internal/process"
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
	ContainerRuntimeEndpoint string   `json:"containerRuntimeEndpoint"`
	ResolvConf               string   `json:"resolvConf"`
	PodPidsLimit             int64    `json:"podPidsLimit"`
	ClusterDNS               []string `json:"clusterDNS"`
	ClusterDomain            string   `json:"clusterDomain"`
}

// Read returns the settings of the kubelet on the host at root, from its defaults, its configuration
// files and its flags. root must include the host's /proc.
func Read(root string) (Settings, error) {
	running, err := process.Find(root, "kubelet")
	if err != nil {
		return Settings{}, err
	}
	if len(running) == 0 {
		return Settings{}, ErrNotRunning
	}

	view, err := host.OpenView(root)
	if err != nil {
		return Settings{}, err
	}
	defer view.Close() //nolint:errcheck // only read

	return load(view, running[0])
}

func load(view *host.View, p process.Process) (Settings, error) {
	s := Settings{
		ContainerRuntimeEndpoint: "unix:///run/containerd/containerd.sock",
		ResolvConf:               "/etc/resolv.conf",
	}

	files, err := configFiles(view, p)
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

	if value, ok := p.Flag("container-runtime-endpoint"); ok {
		s.ContainerRuntimeEndpoint = value
	}

	if value, ok := p.Flag("resolv-conf"); ok {
		s.ResolvConf = value
	}

	if value, ok := p.Flag("cluster-dns"); ok {
		s.ClusterDNS = strings.Split(value, ",")
	}

	if value, ok := p.Flag("cluster-domain"); ok {
		s.ClusterDomain = value
	}

	if value, ok := p.Flag("pod-max-pids"); ok {
		s.PodPidsLimit, err = strconv.ParseInt(value, 10, 64)
	}

	return s, err
}

// configFiles returns the files of --config and --config-dir, in the order in which they apply.
func configFiles(view *host.View, p process.Process) (files []string, err error) {
	if file, _ := p.Flag("config"); file != "" {
		files = append(files, file)
	}

	dir, _ := p.Flag("config-dir")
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
