package jail

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestRead_protectsDataAndTheHost(t *testing.T) {
	volume := func(fields string) string { return "volumes: [{name: v, mountPath: /v, " + fields + "}]" }

	const (
		backup = "backup: {secret: s, every: 1h}"
		probe  = ", readinessProbe: {tcpSocket: {port: 1}}"
		trial  = probe + ", updateTrial: {}"
	)

	for _, tt := range []struct{ fields, want string }{
		{volume(backup) + trial, "<nil>"},
		{volume("hostPath: /srv, " + backup), "does not apply to a hostPath"},
		{volume("backup: {secret: ../s, every: 1h}"), "backup.secret"},
		{volume("backup: {secret: s, every: 59s}"), "from 1m to 744h"},
		{volume("backup: {secret: s, every: 745h}"), "from 1m to 744h"},
		{volume("backup: {secret: s, every: 1h, keep: {last: -1}}"), "keep.last"},
		{volume("backup: {secret: s, every: 1h, dump: {database: postgres}}") + probe, "<nil>"},
		{volume("backup: {secret: s, every: 1h, dump: {database: oracle}}") + probe, "must be postgres or mariadb"},
		{volume("backup: {secret: s, every: 1h, dump: {database: postgres, command: [a]}}") + probe, "either database"},
		{volume("group: ../g"), "volumes[0].group"},
		{volume("hostPath: /a, via: a"), "clean absolute path"},
		{volume("hostPath: /srv}, {name: w, mountPath: /w, hostPath: /srv"), "is mounted twice"},
		{volume("hostPath: /srv") + trial, "needs a volume"},
		{volume("") + trial + ", restartPolicy: Never", "needs restartPolicy Always"},
		{volume("") + ", updateTrial: {}, imageHealthcheck: false", "needs a readinessProbe"},
		{volume("") + ", readinessProbe: {exec: {command: [a]}, initialDelaySeconds: 9}, updateTrial: {progressDeadlineSeconds: 9}", "must be longer"},
		{volume("") + probe + ", updateTrial: {minReadySeconds: -1}", "must be from 0"},
		{`files: [{path: /a, content: (withheld), sensitive: true}]`, "placeholder"},
		{`files: [{path: /a, content: x}, {path: /a/b, content: x}]`, "overlaps"},
		{`files: [{path: /a, content: x, owner: "-l"}]`, "must be a user"},
		{`files: [{path: /a, content: hunter2, valueFrom: {secretKeyRef: {name: a, key: b}}}]`, "does not apply together"},
		{`env: [{name: A, valueFrom: {secretKeyRef: {name: ../a, key: b}}}]`, "secretKeyRef.name"},
		{`env: [{name: A, valueFrom: {secretKeyRef: {name: a, key: hunter2!}}}]`, "secretKeyRef.key"},
		{`imagePullSecrets: [{name: ../a}]`, "imagePullSecrets[0]"},
		{`hostname: "a\nb"`, "must be a host name"},
		{`hostAliases: [{ip: "::1", hostnames: ["a\nb"]}]`, "must be a host name"},
		{`hostAliases: [{ip: "fe80::1%a\nb", hostnames: [a]}]`, "must be an IP address"},
		{`network: {domain: a, aliases: ["a b"]}`, "must be a host name"},
		{`network: {domain: "a b"}`, "network.domain"},
		{`workingDir: ../a`, "workingDir"},
		{`tmpfs: [{mountPath: /run, size: "1M,suid"}]`, "tmpfs[0].size"},
	} {
		_, err := Read(documentOf(t, "Jail", "spec: {image: a, "+tt.fields+"}"))
		if got := fmt.Sprint(err); !strings.Contains(got, tt.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %s, want %s", tt.fields, got, tt.want)
		}
	}
}

// selfSigned returns a certificate and its key in PEM.
func selfSigned(t *testing.T, host string) (certificate, key string) {
	t.Helper()

	public, private, keyErr := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{host}}
	signed, signErr := x509.CreateCertificate(rand.Reader, template, template, public, private)
	encoded, encodeErr := x509.MarshalPKCS8PrivateKey(private)

	if err := errors.Join(keyErr, signErr, encodeErr); err != nil {
		t.Fatal(err)
	}

	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})),
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}))
}

func TestReadIngress_checksTheCertificateAndQuotesNoKey(t *testing.T) {
	certificate, key := selfSigned(t, "a.example.net")
	_, otherKey := selfSigned(t, "a.example.net")

	for _, tt := range []struct{ fields, key, want string }{
		{"host: a.example.net", key, "<nil>"},
		{"host: a.example.net", otherKey, "a certificate and its key"},
		{"host: b.example.net", key, "is not valid for"},
		{"host: '*.example.net'", key, "is not valid for"},
		{"host: a.example.net, aliases: [b.example.net]", key, "is not valid for"},
		{"host: a.example.net, maxBodySize: '1; include x'", key, "maxBodySize"},
	} {
		spec := fmt.Sprintf("spec: {%s, backend: {service: a, port: 1}, tls: {certificate: %q, key: %q}}", tt.fields, certificate, tt.key)

		_, err := ReadIngress(documentOf(t, IngressKind, spec))
		if got := fmt.Sprint(err); !strings.Contains(got, tt.want) || strings.Contains(got, "BEGIN PRIVATE") {
			t.Errorf("%s: got %s, want %s", tt.fields, got, tt.want)
		}
	}
}

func TestTLS_CheckValidity(t *testing.T) {
	certificate, key := selfSigned(t, "example.org")
	pair := TLS{Certificate: certificate, Key: key}

	leaf, err := pair.Leaf()
	if err != nil {
		t.Fatal(err)
	}

	for now, valid := range map[time.Time]bool{leaf.NotBefore.Add(-1): false, leaf.NotBefore: true, leaf.NotAfter.Add(1): false} {
		if err := pair.CheckValidity(now); (err == nil) != valid {
			t.Errorf("at %s: got %v", now, err)
		}
	}
}

func TestRead_letsNothingOutOfTheSandbox(t *testing.T) {
	for fields, want := range map[string]string{
		`devices: [{hostPath: /dev/dri/../sda}]`:                             "devices[0].hostPath",
		`devices: [{hostPath: /dev/null}, {hostPath: /devices/a}]`:           "devices[1].hostPath",
		`devices: [{hostPath: /dev/null, mountPath: /etc/passwd}]`:           "devices[0].mountPath",
		`securityContext: {sysctls: [{name: kernel.net.a, value: a}]}`:       "must be a network setting",
		`securityContext: {sysctls: [{name: net.a/../../kernel, value: a}]}`: "must be a network setting",
		`securityContext: {sysctls: [{name: net.a, value: "a\nb"}]}`:         "one line",
		`securityContext: {capabilities: {add: [ALL]}}`:                      "must be a capability",
		`securityContext: {capabilities: {drop: [KILL, chown]}}`:             "must be a capability",
		`securityContext: {capabilities: {add: [KILL], drop: [KILL]}}`:       "is also dropped",
		`tmpfs: [{mountPath: /a, mode: "2777"}]`:                             "octal mode",
		`tmpfs: [{mountPath: /a}], volumes: [{name: a, mountPath: /a/b}]`:    "would hide the volume",
		`volumes: [{name: a, mountPath: /a, hostPath: /srv/../etc}]`:         "clean absolute path",
		`volumes: [{name: a, mountPath: /a, hostPath: /dev/sda}]`:            "clean absolute path",
		`volumes: [{name: a.1, mountPath: /a}]`:                              "volumes[0].name",
		`parameters: {sysvmsg: inherit}`:                                     "must match",
		`parameters: {sysvsem: inherit}`:                                     "must match",
		`parameters: {sysvshm: "new allow.mount"}`:                           "must match",
		`projectDir: /srv/..`:                                                "projectDir",
		`network: {networks: [a, "b c"]}`:                                    "networks[1]",
	} {
		_, err := Read(documentOf(t, "Jail", "spec: {image: a, "+fields+"}"))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", fields, err, want)
		}
	}
}

func TestCapabilities_ofAJail(t *testing.T) {
	const others = "FOWNER FSETID KILL NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT"

	for drop, want := range map[string]string{"": "CHOWN DAC_OVERRIDE " + others, "CHOWN DAC_OVERRIDE": others, "KILL ALL": ""} {
		if got := strings.Join(Capabilities{Drop: strings.Fields(drop)}.Effective(), " "); got != want {
			t.Errorf("without %q: got %s, want %s", drop, got, want)
		}
	}
}

func TestIngress_putsNoSyntaxIntoTheConfiguration(t *testing.T) {
	for _, c := range ";{}$#\"'\\ \n" {
		name := "a" + string(c) + "b"
		doc := Ingress{Spec: IngressSpec{
			Host:    "a." + name,
			Aliases: []string{name + ".a"},
			Paths:   []Route{{Prefix: "/" + name, Backend: Backend{Service: name}}},
		}}

		for _, want := range []string{"spec.host", "aliases[0]", "paths[0].prefix", "paths[0].backend.service"} {
			if err := doc.Validate().Err(); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%q: got %v, want %s", c, err, want)
			}
		}
	}
}

func TestIngress_takesNoHostOfAnother(t *testing.T) {
	other := &Ingress{Metadata: Metadata{Name: "other"}, Spec: IngressSpec{Host: "A.test", Aliases: []string{"B.test"}}}

	for alias, want := range map[string]bool{"a.test": false, "b.test": false, "c.test": true} {
		doc := Ingress{Spec: IngressSpec{Host: "own.test", Aliases: []string{alias}}}

		if err := doc.CheckHostsAgainst(other); (err == nil) != want {
			t.Errorf("%s: got %v", alias, err)
		}
	}
}
