// Command keel keeps machines in their declared state.
//
// To make a private build with your own handlers, copy this file into another module as main.go, and add one statement
// that registers each handler:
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
// The following commands build that module with a checkout of Keel in ../keel. The api module needs a replace directive
// too, because the directive in Keel's own go.mod applies only inside Keel's checkout:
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
