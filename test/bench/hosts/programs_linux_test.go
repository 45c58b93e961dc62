package hosts

// programs returns Keel and its competitors, with equivalent manifests.
func programs() []*program {
	all := []*program{{
		name: "`keel apply`",
		argv: []string{"keel", "apply", "-f", "/srv/keel"},
		file: "keel/site.yaml",
		policy: `{{range $i, $f := .Files}}---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: file-{{$i}}
spec:
  type: file
  params:
    path: {{.Path}}
    content: |
      {{indent 6 .Content}}
{{end}}{{range $i, $p := .Packages}}---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: package-{{$i}}
spec:
  type: package
  params:
    name: {{.}}
{{end}}{{range $i, $s := .Services}}---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: service-{{$i}}
spec:
  type: service
  params:
    unit: {{.}}
    enabled: "true"
    active: "true"
{{end}}`,
	}, {
		name: "`keel node-agent --once`",
		argv: []string{"keel", "node-agent", "--once", "--source=dir", "--config-dir", "/srv/keel", "--host-root", "/"},
	}, {
		name: "`cf-agent` (cfengine3)",
		file: "policy.cf",
		// Without --no-lock it checks nothing for a minute after a run.
		argv: []string{"cf-agent", "--no-lock", "--file", "/srv/policy.cf"},
		policy: `body common control
{
  inputs => { "$(sys.libdir)/stdlib.cf" };
  bundlesequence => { "main" };
}
body package_module apt
{
  query_installed_ifelapsed => "0";
  query_updates_ifelapsed => "1440";
  interpreter => "/usr/bin/python3";
}
bundle agent main
{
  files:
{{range .Files}}    "{{.Path}}"
      create => "true",
      content => "{{.Content}}";
{{end}}  packages:
{{range .Packages}}    "{{.}}"
      policy => "present",
      package_module => apt;
{{end}}  services:
{{range .Services}}    "{{.}}"
      service_policy => "start";
{{end}}}
`,
	}, {
		name: "`puppet apply`",
		file: "manifest.pp",
		argv: []string{"puppet", "apply", "/srv/manifest.pp"},
		policy: `{{range .Files}}file { '{{.Path}}':
  ensure  => file,
  content => '{{.Content}}',
}
{{end}}{{range .Packages}}package { '{{.}}':
  ensure => present,
}
{{end}}{{range .Services}}service { '{{.}}':
  ensure => running,
  enable => true,
}
{{end}}`,
	}}
	if !*withAnsible {
		return all
	}
	return append(all, &program{
		name: "`ansible-playbook`, one run, with these repairs",
		slow: true,
		file: "playbook.yaml",
		argv: []string{"ansible-playbook", "--inventory", "localhost,", "--connection", "local", "/srv/playbook.yaml"},
		policy: `- hosts: all
  tasks:
    - copy: {dest: "{{"{{item.path}}"}}", content: "{{"{{item.content}}"}}"}
      loop:
{{range .Files}}        - path: {{.Path}}
          content: |
            {{indent 12 .Content}}
{{end}}    - package:
        name: [{{range .Packages}}{{.}}, {{end}}]
    - service: {name: "{{"{{item}}"}}", state: started, enabled: true}
      loop: [{{range .Services}}{{.}}, {{end}}]
`,
	})
}
