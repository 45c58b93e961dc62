package ingress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

const (
	mountPath      = "/keel"
	versionPort    = 10254
	commandTimeout = time.Minute
	versionTimeout = 5 * time.Second
)

// JailSpec returns the nginx jail for an operating system. It mounts dir, which has the
// configuration and the certificates. An empty image means the system's default.
func JailSpec(os, image, dir string, resources apijail.Resources) *apijail.Jail {
	program := "/usr/sbin/nginx"
	defaultImage := "docker.io/library/nginx:1.28"
	if os == "freebsd" {
		program = "/usr/local/sbin/nginx"
		defaultImage = "base/keel-ingress"
	}

	return &apijail.Jail{
		APIVersion: apijail.APIVersion,
		Kind:       apijail.Kind,
		Metadata:   apijail.Metadata{Name: apijail.IngressJail},
		Spec: apijail.Spec{
			Image:         cmp.Or(image, defaultImage),
			Command:       nginxCommand(program, configFile),
			User:          "0",
			Ports:         apijail.IngressPorts(),
			Resources:     resources,
			RestartPolicy: apijail.Always,

			RecreateOnChange: !apijail.IsBaseImage(cmp.Or(image, defaultImage)), // so that it follows a pull

			LivenessProbe: &apijail.Probe{
				HTTPGet:             &apijail.HTTPGetAction{Port: versionPort},
				InitialDelaySeconds: 5,
				PeriodSeconds:       5,
				TimeoutSeconds:      5,
			},
			Volumes: []apijail.Volume{{Name: "config", MountPath: mountPath, HostPath: dir, ReadOnly: true}},
		},
	}
}

func nginxCommand(program, file string, args ...string) []string {
	return append([]string{program, "-e", "stderr", "-c", mountPath + "/" + file}, args...)
}

// A server runs nginx with the files of a Controller.
type server interface {
	// status has an empty phase if there is no jail.
	status() jailapi.JailStatus
	// apply and remove return before the jail has started or stopped.
	apply(ctx context.Context) error
	remove(ctx context.Context) error
	restartJail(ctx context.Context) error
	// test checks candidateFile. The error wraps errRejected if nginx has found a problem.
	test(ctx context.Context) error
	reload(ctx context.Context) error
	// version returns that of the running configuration.
	version(ctx context.Context) (string, error)
}

var errRejected = errors.New("nginx rejected the configuration")

// jailServer is nginx in a jail of the Manager, which restarts it and publishes its ports.
type jailServer struct {
	Options
	applied  bool
	retry    drift.BackoffState
	applyErr error
}

func (j *jailServer) status() jailapi.JailStatus {
	for _, s := range j.Manager.Status() {
		if s.Name == apijail.IngressJail {
			return s
		}
	}

	return jailapi.JailStatus{}
}

func (j *jailServer) apply(ctx context.Context) error {
	old := j.status().Record

	// An attempt may query a registry that limits requests.
	backoff := drift.Backoff{Min: time.Second, Max: time.Minute}
	upToDate := j.applied && old.Spec != nil && !j.Manager.HasNewerImage(apijail.IngressJail)
	if upToDate || old.Deleting || !backoff.Ready(j.retry, j.Now()) {
		return j.applyErr
	}

	recreate := old.Spec != nil && apijail.Transition(old.Spec, j.Jail) != nil
	_, j.applyErr = j.Manager.Apply(ctx, j.Jail, recreate)
	j.applied = j.applyErr == nil

	if j.applied {
		j.retry = drift.BackoffState{}
	} else {
		j.retry = backoff.Started(j.retry, j.Now())
	}

	return j.applyErr
}

func (j *jailServer) remove(ctx context.Context) error {
	_, err := j.Manager.Delete(ctx, apijail.IngressJail)
	if jailapi.ReasonOf(err) == jailapi.NotFound {
		return nil
	}

	return err
}

func (j *jailServer) restartJail(ctx context.Context) error {
	_, err := j.Manager.Restart(ctx, apijail.IngressJail)
	return err
}

func (j *jailServer) test(ctx context.Context) error {
	return j.run(ctx, candidateFile, "-t")
}

func (j *jailServer) reload(ctx context.Context) error {
	return j.run(ctx, configFile, "-s", "reload")
}

func (j *jailServer) run(ctx context.Context, file string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()

	var stderr tail
	cmd := driver.Command{Argv: nginxCommand(j.Jail.Spec.Command[0], file, args...)}

	status, err := j.Jails.Exec(ctx, driver.JailName(apijail.IngressJail), cmd, command.Streams{
		Out: io.Discard,
		Err: &stderr,
	})
	if err != nil || status == 0 {
		return err
	}

	if m := regexp.MustCompile(`\[emerg\] (?:\d+#\d+: )?(.*)`).FindSubmatch(stderr); m != nil {
		return fmt.Errorf("%w: %s", errRejected, m[1])
	}

	return fmt.Errorf("nginx %s exited with status %d: %s", strings.Join(args, " "), status, stderr)
}

// tail keeps the end of what is written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	const limit = 1 << 10
	all := append(*t, p...)
	*t = all[max(0, len(all)-limit):]

	return len(p), nil
}

func (j *jailServer) version(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(
		ctx,
		http.MethodGet,
		"http://"+net.JoinHostPort(j.status().Address, strconv.Itoa(versionPort)),
		nil,
	)
	if err != nil {
		return "", err
	}

	res, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	body, err := io.ReadAll(io.LimitReader(res.Body, 128))
	return string(body), err
}
