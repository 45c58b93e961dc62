// Command flux applies one commit with the libraries of Flux's kustomize-controller, as a Kustomization with prune and
// wait does. It exits with 1 if Flux would report the commit as failed.
//
// Usage: flux DIRECTORY INVENTORY
//
// INVENTORY is a file in which the command remembers the objects of the last commit. KUBECONFIG selects the cluster.
//
// The command is a module of its own, so that only the tests that run it need Flux's libraries.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/fluxcd/cli-utils/pkg/kstatus/polling"
	"github.com/fluxcd/pkg/ssa"
	"github.com/fluxcd/pkg/ssa/utils"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
)

const timeout = 8 * time.Minute

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "Usage: flux DIRECTORY INVENTORY")
		os.Exit(2)
	}

	if err := reconcile(context.Background(), os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// reconcile takes the steps of the kustomize-controller in the same order: build, apply, prune and wait.
func reconcile(ctx context.Context, dir, inventory string) error {
	manager, err := newManager()
	if err != nil {
		return err
	}

	manifests, err := build(dir)
	if err != nil {
		return err
	}

	objects, err := utils.ReadObjects(bytes.NewReader(manifests))
	if err != nil {
		return err
	}

	changes, err := manager.ApplyAllStaged(ctx, objects, ssa.DefaultApplyOptions())
	if err != nil {
		return err
	}

	if err := prune(ctx, manager, inventory, objects); err != nil {
		return err
	}

	if err := os.WriteFile(inventory, manifests, 0o600); err != nil {
		return err
	}

	return manager.WaitForSet(changes.ToObjMetadataSet(), ssa.WaitOptions{Interval: time.Second, Timeout: timeout, FailFast: true})
}

func newManager() (*ssa.ResourceManager, error) {
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		return nil, err
	}

	c, err := client.New(config, client.Options{})
	if err != nil {
		return nil, err
	}

	poller := polling.NewStatusPoller(c, c.RESTMapper(), polling.Options{})

	return ssa.NewResourceManager(c, poller, ssa.Owner{Field: "kustomize-controller", Group: "kustomize.toolkit.fluxcd.io"}), nil
}

func build(dir string) ([]byte, error) {
	resources, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), dir)
	if err != nil {
		return nil, err
	}

	return resources.AsYaml()
}

// prune deletes the objects of the inventory that are not among the current objects.
func prune(ctx context.Context, manager *ssa.ResourceManager, inventory string, current []*unstructured.Unstructured) error {
	manifests, err := os.ReadFile(inventory)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	previous, err := utils.ReadObjects(bytes.NewReader(manifests))
	if err != nil {
		return err
	}

	stale := slices.DeleteFunc(previous, func(old *unstructured.Unstructured) bool {
		return slices.ContainsFunc(current, func(object *unstructured.Unstructured) bool {
			return utils.FmtUnstructured(object) == utils.FmtUnstructured(old)
		})
	})

	_, err = manager.DeleteAll(ctx, stale, ssa.DefaultDeleteOptions())

	return err
}
