package checkpod

import (
	"net"
	"net/http/httptest"
	"os"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestResult(t *testing.T) {
	const (
		listens  = "{name: listen, state: {running: {}}}"
		reported = `{name: connect, state: {terminated: {exitCode: 0, message: '{"dnsError": "dropped"}'}}}`
	)

	containers := func(list string) string { return "{podIP: 10.1.0.2, containerStatuses: [" + list + "]}" }

	for name, tt := range map[string]struct {
		status string
		event  string
		age    time.Duration
		want   string
	}{
		"starting":        {status: "{}", want: "pending"},
		"testing":         {status: containers(listens), want: "pending"},
		"done":            {status: containers(listens + "," + reported), want: "Passed: dropped"},
		"failing sidecar": {status: containers("{name: proxy, state: {terminated: {exitCode: 1}}}," + listens + "," + reported), want: "Passed"},
		"sandbox exits":   {status: containers(reported + ", {name: listen, state: {terminated: {exitCode: 0}}}"), want: "Failed"},
		"no sandbox":      {status: "{}", event: "FailedCreatePodSandBox", want: "Failed: cause"},
		"second sandbox":  {status: containers(listens), event: "FailedCreatePodSandBox", want: "pending"},
		"no container":    {status: containers("{name: listen, state: {waiting: {reason: CreateContainerError}}}"), want: "Failed"},
		"too slow":        {status: "{}", event: "FailedMount", age: StartTimeout, want: "Failed: .*40s: cause"},
		"evicted":         {status: "{phase: Failed, reason: Evicted}", want: "Failed"},
		"pod limit":       {status: "{phase: Failed, reason: OutOfpods, message: full}", want: ": full"},
		"forced pull":     {status: containers("{name: listen, state: {waiting: {reason: ErrImagePull, message: denied}}}"), want: ": denied"},
	} {
		var pod corev1.Pod
		if err := yaml.Unmarshal([]byte(tt.status), &pod.Status); err != nil {
			t.Fatal(err)
		}

		events := []corev1.Event{{Type: corev1.EventTypeWarning, Reason: tt.event, Message: "cause"}}

		got := "pending"
		if r := Result(&pod, events, pod.CreationTimestamp.Add(tt.age)); r != nil {
			got = string(r.Start) + ": " + r.Message + r.Report.DNSError
		}

		if !regexp.MustCompile("^" + tt.want).MatchString(got) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestHandshake_isNotFooledByAProxy(t *testing.T) {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = proxy.Close() })

	go func() {
		if conn, err := proxy.Accept(); err == nil {
			_ = conn.Close()
		}
	}()

	server := httptest.NewTLSServer(nil)
	defer server.Close()

	if handshake(t.Context(), proxy.Addr().String()) == nil {
		t.Error("a bare connection has passed")
	}
	if err := handshake(t.Context(), server.Listener.Addr().String()); err != nil {
		t.Error(err)
	}
}

func TestReadResolvConf(t *testing.T) {
	file := t.TempDir() + "/resolv.conf"
	if err := os.WriteFile(file, []byte("search ns.svc.example svc.example svc.corp\nnameserver 10.0.0.10\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	if got := readResolvConf(file); got.Server != "10.0.0.10" || got.Domain != "example" {
		t.Errorf("got %+v", got)
	}
}
