package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"debug/elf"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"strings"
	"time"
)

// A manifest describes a package. pkg(8) reads it as UCL, which JSON is, too.
type manifest struct {
	Name         string            `json:"name"`
	Origin       string            `json:"origin"`
	Version      string            `json:"version"`
	Comment      string            `json:"comment"`
	Maintainer   string            `json:"maintainer"`
	WWW          string            `json:"www"`
	ABI          string            `json:"abi"`
	Prefix       string            `json:"prefix"`
	LicenseLogic string            `json:"licenselogic"`
	Licenses     []string          `json:"licenses"`
	FlatSize     int               `json:"flatsize"`
	Desc         string            `json:"desc"`
	Categories   []string          `json:"categories"`
	Files        map[string]string `json:"files,omitempty"` // digests by path
}

// A file of the package.
type file struct {
	path string
	mode int64
	data []byte
}

// write writes the package: two manifests, of which the compact one lists no files, and the
// files.
func write(out io.Writer, files fs.FS, version string, made time.Time, keel []byte) error {
	abi, err := abiOf(keel)
	if err != nil {
		return err
	}

	version, err = pkgVersion(version)
	if err != nil {
		return err
	}

	content := []file{{"/usr/local/bin/keel", 0o555, keel}}
	packaged := []struct {
		from string
		to   string
		mode int64
	}{
		{"rc.d/keel_controlplane", "/usr/local/etc/rc.d/keel_controlplane", 0o555},
		{"rc.d/keel_jail_agent", "/usr/local/etc/rc.d/keel_jail_agent", 0o555},
		{"jail-host.yaml", "/usr/local/share/examples/keel/jail-host.yaml", 0o444},
	}
	for _, f := range packaged {
		data, err := fs.ReadFile(files, f.from)
		if err != nil {
			return err
		}

		content = append(content, file{f.to, f.mode, data})
	}

	m := manifest{
		Name:         "keel",
		Origin:       "sysutils/keel",
		Version:      version,
		ABI:          abi,
		Prefix:       "/usr/local",
		Comment:      "Manages machines as declared: jails, files, services",
		WWW:          "https://github.com/tlspu/keel",
		Maintainer:   "https://github.com/tlspu/keel/issues",
		LicenseLogic: "single",
		Licenses:     []string{"APACHE20"},
		Categories:   []string{"sysutils"},
		Desc:         "Keel manages the jails of a host from YAML documents.\n\nBefore the first jail, run: keel jail-agent preflight",
	}

	sums := map[string]string{}
	for _, f := range content {
		m.FlatSize += len(f.data)
		sums[f.path] = fmt.Sprintf("1$%x", sha256.Sum256(f.data)) // 1: SHA-256 in hexadecimal
	}

	compact, err := json.Marshal(m)
	if err != nil {
		return err
	}

	m.Files = sums
	full, err := json.Marshal(m)
	if err != nil {
		return err
	}

	return pack(out, made, append([]file{
		{"+COMPACT_MANIFEST", 0o644, compact},
		{"+MANIFEST", 0o644, full},
	}, content...))
}

// pack writes files of root in their order.
func pack(out io.Writer, made time.Time, content []file) error {
	zip := gzip.NewWriter(out)
	to := tar.NewWriter(zip)
	for _, f := range content {
		h := &tar.Header{
			Typeflag: tar.TypeReg,
			Name:     f.path,
			Mode:     f.mode,
			Size:     int64(len(f.data)),
			ModTime:  made,
			Uname:    "root",
			Gname:    "wheel",
			Format:   tar.FormatUSTAR,
		}

		if err := to.WriteHeader(h); err != nil {
			return fmt.Errorf("pack %s: %w", f.path, err)
		}

		if _, err := to.Write(f.data); err != nil {
			return fmt.Errorf("pack %s: %w", f.path, err)
		}
	}

	if err := to.Close(); err != nil {
		return err
	}

	return zip.Close()
}

// abiOf returns the systems that a program runs on. A static one runs on all releases.
func abiOf(program []byte) (string, error) {
	f, err := elf.NewFile(bytes.NewReader(program))
	if err != nil {
		return "", fmt.Errorf("it is not a program: %w", err)
	}

	arch := map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "aarch64"}[f.Machine]
	if f.OSABI != elf.ELFOSABI_FREEBSD || arch == "" {
		return "", fmt.Errorf("it is for %s and %s: want a program for FreeBSD on amd64 or arm64", f.OSABI, f.Machine)
	}

	return "FreeBSD:*:" + arch, nil
}

// pkgVersion returns a version as pkg(8) compares it. It has no hyphen, which separates it
// from the name of the package.
func pkgVersion(version string) (string, error) {
	v := strings.ReplaceAll(regexp.MustCompile(`^v(\d)`).ReplaceAllString(version, "$1"), "-", ".")
	if !regexp.MustCompile(`^[0-9a-zA-Z][0-9a-zA-Z.+]*$`).MatchString(v) {
		return "", fmt.Errorf("version %q: want letters, digits, and . + -", version)
	}

	return v, nil
}
