package nodetest

import (
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/plugin"
)

// Document returns a document as the command line passes it. It panics on invalid text.
func Document(source, text string) plugin.Doc {
	v, err := document.ReadOne([]byte(text))
	if err != nil {
		panic(err)
	}

	return plugin.Doc{Source: source, Value: v}
}

// Read returns a NodeConfig or data, read and validated.
func Read(text string) v1alpha1.Document {
	return v1alpha1.Read(Document("", text).Value)
}
