package compose

import (
	"io/fs"
	"os"
	"strings"
	"testing"
)

func TestConvert_copiesOnlyPublicFiles(t *testing.T) {
	for mode, want := range map[fs.FileMode]bool{0o644: true, 0o640: false, 0o600: false} {
		dir := writeProject(t, "shop", map[string]string{
			"compose.yaml": oneService(`volumes: ["./app.conf:/app.conf:ro"]`),
			"app.conf":     "listen 80",
		})
		must(t, os.Chmod(dir+"/app.conf", mode))

		project, _, err := Load(t.Context(), Source{ReadFiles: true, Files: []string{dir + "/compose.yaml"}})
		must(t, err)

		result, err := Convert(project, true)
		must(t, err)

		if _, spec := readBack(t, result).byAlias("web"); (len(spec.Files) > 0) != want {
			t.Errorf("mode %s: got %+v", mode, spec.Files)
		}
	}
}

func TestConvert_keepsASecretFilePrivate(t *testing.T) {
	const service = `services: {web: {image: app, secrets: [{source: s, mode: 0400, uid: "7"}]}}`

	for _, source := range []string{"file: app.conf", "environment: DB_PASSWORD", "external: true"} {
		result, err := convert(t, service+"\nsecrets: {s: {"+source+"}}", false)
		must(t, err)

		_, spec := readBack(t, result).byAlias("web")
		if file := spec.Files[0]; file.Mode != "0400" || file.Owner != "7:0" || file.ValueFrom == nil {
			t.Errorf("%s: got %+v", source, file)
		}
	}
}

func TestConvert_recognizesAPasswordInOtherValues(t *testing.T) {
	result, err := convert(t, oneService(`environment: {PASSWORD: swordfish, LOGIN: admin/swordfish}`), false)
	must(t, err)

	if text, err := Marshal(result.Workloads); err != nil || strings.Contains(string(text), "swordfish") {
		t.Errorf("got %s, %v", text, err)
	}
}

func TestConvert_quotesNoInvalidCommand(t *testing.T) {
	if _, err := convert(t, oneService(`entrypoint: ["app", "swordfish\0"]`), false); err == nil || strings.Contains(err.Error(), "swordfish") {
		t.Errorf("got %v", err)
	}
}
