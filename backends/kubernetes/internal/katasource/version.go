package katasource

import (
	"errors"
	"fmt"

	"github.com/pelletier/go-toml/v2"
)

// Names of the CRI plugin's TOML tables in containerd's configuration. containerd 1 uses version 2 of the configuration
// format, and containerd 2 uses version 3.
const (
	criOfVersion2     = "io.containerd.grpc.v1.cri"
	runtimeOfVersion3 = "io.containerd.cri.v1.runtime"
	imagesOfVersion3  = "io.containerd.cri.v1.images"
)

// CheckVersion returns an error if a drop-in is written for a different major version of containerd than the given one.
// Version 0 means unknown, in which case both formats are accepted. The content must have passed Validate. The error
// never quotes the content, which may come from a Secret.
//
// Both mismatches do harm. k0s refuses to start containerd 2 with a drop-in in format version 2; see ValidateConfigFile
// in k0s 1.36. containerd 1 silently ignores the tables of format version 3.
func CheckVersion(content []byte, containerd int) error {
	var config map[string]any
	if toml.Unmarshal(content, &config) != nil {
		return errors.New("content is not valid TOML")
	}

	plugins, _ := config["plugins"].(map[string]any)
	version, hasVersion := config["version"]
	number, _ := version.(int64)

	hasOldTable := plugins[criOfVersion2] != nil
	hasNewTable := plugins[runtimeOfVersion3] != nil || plugins[imagesOfVersion3] != nil
	isOld := hasOldTable || (hasVersion && number < 3)
	isNew := number >= 3 || (hasNewTable && !hasOldTable)

	switch {
	case containerd >= 2 && isOld:
		return fmt.Errorf("the drop-in is for containerd 1, but this node has containerd %d, and k0s would not start: use version = 3 and [plugins.%q]",
			containerd, runtimeOfVersion3)
	case containerd == 1 && isNew:
		return fmt.Errorf("the drop-in is for containerd 2, but this node has containerd 1, which would ignore it: use version = 2 and [plugins.%q]",
			criOfVersion2)
	}

	return nil
}
