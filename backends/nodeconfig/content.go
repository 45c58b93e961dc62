package nodeconfig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/template"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
)

// The parameters that name a content file. The text of a contentFile is used as it is, and the text of a templateFile
// is rendered.
const (
	contentFile  = "contentFile"
	templateFile = "templateFile"
)

// ReadContentFiles replaces the parameters contentFile and templateFile of each file resource with the parameter
// content, so that the rest of Keel sees an ordinary document. Pass the directory that contains the document's file.
// ReadContentFiles returns the paths that it has tried to read, and stores its errors in doc.Err.
//
// A document from a pipe or an API server has no directory. Its parameters are not replaced, and the file handler then
// rejects them.
func ReadContentFiles(ctx context.Context, doc *v1alpha1.Document, dir string) (paths []string) {
	if doc.NodeConfig == nil || doc.Err != nil || dir == "" {
		return nil
	}

	var problems document.Problems

	for at, r := range doc.NodeConfig.Spec.AllResources() {
		for _, key := range []string{contentFile, templateFile} {
			name, isSet := r.Params[key]
			if !isSet || r.Type != "file" {
				continue
			}

			paths = append(paths, filepath.Join(dir, name))

			if _, hasContent := r.Params["content"]; hasContent {
				problems.Add(at.Key("params").Key(key), "set only one of content, contentFile and templateFile")
				continue
			}

			text, err := localfile.Await(ctx, func() (string, error) { return readContent(dir, name) })
			problems.Check(at.Key("params").Key(key), err)

			if key == contentFile {
				text = strings.ReplaceAll(text, "{{", `{{ "{{" }}`)
			}

			r.Params["content"] = text
			delete(r.Params, key)
		}
	}

	if len(problems) > 0 {
		doc.Err = doc.Value.Locate(nil, problems).Err()
	}

	return paths
}

// readContent reads a text file below dir. It treats dir as a root directory, so that no symlink can lead out of it.
func readContent(dir, name string) (string, error) {
	if !filepath.IsLocal(name) || v1alpha1.IsTemplate(name) {
		return "", fmt.Errorf("%s must be a plain path below the directory of the document, such as files/nginx.conf",
			document.Quote(name))
	}

	files, err := host.OpenView(dir)
	if err != nil {
		return "", err
	}

	text, err := files.Read(name, template.MaxOutput)
	err = errors.Join(err, files.Close())

	switch {
	case host.IsMissing(err):
		return "", fmt.Errorf("%s is missing, or is a symlink that leads out of the directory of the document", document.Quote(name))
	case err != nil:
		return "", err
	case !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0:
		return "", fmt.Errorf("%s is not UTF-8 text: use contentBase64 or a download for a binary file", document.Quote(name))
	default:
		return string(text), nil
	}
}
