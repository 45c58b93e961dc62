package state

import (
	"maps"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// maxTags is how many tags are kept for each application. The tag whose digest changed longest ago is forgotten first.
const maxTags = 128

// A TagsRecord stores the image tags that an application has pulled, with the most recently changed tag last. The
// record remains after keel compose down, just as images remain on a Docker host.
type TagsRecord struct {
	Tags []Tag `json:"tags"`
}

// A Tag is an image reference, such as nginx:1.27, with the digest that it had at the last pull.
type Tag struct {
	Name  string                   `json:"name"`
	Image clusterapi.ResolvedImage `json:"image"`
}

// Tags holds the [TagsRecord] of each application.
type Tags struct {
	journal *Journal
	records map[string]TagsRecord
}

func newTags(journal *Journal, records map[string]TagsRecord) Tags {
	tags := Tags{journal: journal, records: map[string]TagsRecord{}}
	maps.Copy(tags.records, records)

	return tags
}

// Lookup returns the digest to which an application has pinned an image tag.
func (t Tags) Lookup(application, ref string) (image clusterapi.ResolvedImage, exists bool) {
	for _, tag := range t.records[application].Tags {
		if tag.Name == ref {
			return tag.Image, true
		}
	}

	return image, false
}

// Move pins an image tag to a digest, for one application. It does nothing if no application is named.
func (t Tags) Move(application, ref string, image clusterapi.ResolvedImage) {
	if old, _ := t.Lookup(application, ref); application == "" || old.Image == image.Image {
		return
	}

	tags := slices.DeleteFunc(slices.Clone(t.records[application].Tags), func(tag Tag) bool { return tag.Name == ref })
	tags = append(tags, Tag{Name: ref, Image: image})

	t.records[application] = TagsRecord{Tags: tags[max(0, len(tags)-maxTags):]}
	t.journal.Put(TagsPrefix+application, t.records[application])
}
