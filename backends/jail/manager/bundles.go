package manager

import (
	"context"
	"encoding/base64"
	"io"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

// A bundler collects what a backup holds of a Compose application besides its volumes.
type bundler struct {
	options  *Options
	registry *registry
	secrets  *secret.Store
}

// composeApplication returns the Compose application of a jail on a single host, or "". The jails of keel compose run
// and the surge replicas are no part of it.
func composeApplication(r record.Record) string {
	if r.Spec == nil || !r.IsStandalone() || r.IsOneOff() || r.StandsInFor() != "" || r.Phase == record.Deleting {
		return ""
	}

	return r.Spec.Metadata.Application()
}

// servicesOf returns the jails of a Compose application, sorted by name.
func (r *registry) servicesOf(application string) (members []*entry) {
	for _, e := range r.all() {
		if composeApplication(e.record) == application {
			members = append(members, e)
		}
	}

	return members
}

// attachments implements volume.Options.Attachments. It returns the bundle, and the images that no registry has.
func (b bundler) attachments(ctx context.Context, jail, repository string) ([]volume.Attachment, error) {
	current, _ := b.registry.get(jail)

	application := composeApplication(current.record)
	if application == "" {
		return nil, nil
	}

	project := current.record.Spec.Metadata.Project()
	if project.Secret != repository {
		return nil, nil
	}

	all := &bundle.Bundle{Application: application, Directory: project.Directory, Repository: repository, Images: map[string]bundle.Image{}}

	images, err := b.addJails(ctx, all)
	if err != nil {
		return nil, err
	}

	if b.options.Ingresses != nil {
		all.Ingresses, err = b.options.Ingresses.OfApplication(application)
		if err != nil {
			return nil, err
		}
	}

	if err := b.addSecrets(all); err != nil {
		return nil, err
	}

	all.AddFiles(project.Files)

	if b.options.AddHostSettings != nil {
		b.options.AddHostSettings(all)
	}

	key, archive, err := all.Encode()

	write := func(_ context.Context, out io.Writer) error {
		_, err := out.Write(archive)
		return err
	}

	return append([]volume.Attachment{{Key: key, Write: write}}, images...), err
}

func (b bundler) addJails(ctx context.Context, all *bundle.Bundle) (images []volume.Attachment, _ error) {
	for _, member := range b.registry.servicesOf(all.Application) {
		rec := member.record
		all.Jails = append(all.Jails, rec.Spec)

		if rec.Image != nil && rec.Image.Repository != "" {
			all.Images[rec.Name()] = bundle.Image{Digest: rec.Image.Digest}
			continue
		}

		key, err := b.options.Images.ExportKey(ctx, rec.Spec.Spec.Image, rec.Image)
		if err != nil {
			return nil, err
		}

		all.Images[rec.Name()] = bundle.Image{Attachment: key}

		export := func(ctx context.Context, out io.Writer) error {
			return b.options.Images.Export(ctx, rec.Spec.Spec.Image, rec.Image, out)
		}

		if !slices.ContainsFunc(images, func(other volume.Attachment) bool { return other.Key == key }) {
			images = append(images, volume.Attachment{Key: key, Write: export})
		}
	}

	return images, nil
}

// addSecrets adds the application's own Secrets and that of the repository. Of a Secret that was applied separately, it
// adds only the keys that the services receive anyway.
func (b bundler) addSecrets(all *bundle.Bundle) error {
	var received []apijail.SecretKeyRef
	var needed []string

	for _, jail := range all.Jails {
		received = append(received, jail.Spec.SecretKeys()...)

		for _, ref := range jail.Spec.BackupKeys() {
			needed = append(needed, ref.Name)
		}
	}

	for _, ingress := range all.Ingresses {
		for _, rule := range ingress.Spec.Access {
			if rule.BasicAuth != nil {
				needed = append(needed, rule.BasicAuth.Secret)
			}
		}
	}

	for _, name := range b.secrets.Names() {
		entry, _ := b.secrets.Get(name)
		isWhole := entry.Labels[apijail.ApplicationLabel] == all.Application || name == all.Repository

		if entry.Err != nil && slices.ContainsFunc(received, func(ref apijail.SecretKeyRef) bool { return ref.Name == name }) {
			return entry.Err
		}

		data := map[string]string{}

		for key, value := range entry.Data {
			if isWhole || slices.Contains(received, apijail.SecretKeyRef{Name: name, Key: key}) {
				data[key] = base64.StdEncoding.EncodeToString(value)
			}
		}

		if len(data) > 0 {
			metadata := apijail.Metadata{Name: name, Labels: entry.Labels}
			all.Secrets = append(all.Secrets, &apijail.Secret{APIVersion: apijail.APIVersion, Kind: apijail.SecretKind, Metadata: metadata, Data: data})
		}

		if !isWhole && slices.Contains(needed, name) {
			all.LeaveOut("secret " + name)
		}
	}

	return nil
}
