// Command keel manages hosts as declared.
//
// A private build, with its own handlers, is this file as main.go of another module,
// with one more statement for each handler:
//
//	package main
//
//	import (
//		"context"
//		"os"
//
//		"example.com/keel/motd"
//
//		"github.com/tlspu/keel/cmd/cli"
//		"github.com/tlspu/keel/core/handler"
//		"github.com/tlspu/keel/plugins/all"
//	)
//
//	func main() {
//		set := all.Set()
//		set.Handlers.Register("motd", handler.Adapt(motd.New()))
//		os.Exit(cli.Main(context.Background(), set))
//	}
//
// These commands build it with a checkout of Keel in ../keel. The second one is needed
// because Keel's own replacement of its api module applies only in its checkout:
//
//	$ go mod init example.com/keel
//	$ go mod edit -replace github.com/tlspu/keel=../keel -replace github.com/tlspu/keel/api=../keel/api
//	$ CGO_ENABLED=0 go build -mod=mod -o keel .
package main

import (
	"context"
	"os"

	"github.com/tlspu/keel/cmd/cli"
	"github.com/tlspu/keel/plugins/all"
)

func main() {
	ctx := context.Background()
	set := all.Set()
	os.Exit(cli.Main(ctx, set))
}
