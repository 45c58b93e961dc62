package nodeconfig

import "github.com/tlspu/keel/backends/nodeconfig/inventory"

// A listIndex says which NodeConfigs declared which objects in their last runs, according to their inventory lists.
type listIndex struct {
	names map[string]map[string]bool // by the ID of the object
	ids   map[string][]string        // by the name of the NodeConfig
}

func newListIndex(lists []*inventory.List) listIndex {
	l := listIndex{names: map[string]map[string]bool{}, ids: map[string][]string{}}

	for _, list := range lists {
		l.set(list)
	}

	return l
}

// set adds or replaces the list of a NodeConfig.
func (l listIndex) set(list *inventory.List) {
	for _, id := range l.ids[list.Name] {
		delete(l.names[id], list.Name)
	}

	delete(l.ids, list.Name)

	for _, e := range list.Entries {
		if e.Left {
			continue
		}

		if l.names[e.ID] == nil {
			l.names[e.ID] = map[string]bool{}
		}

		l.names[e.ID][list.Name] = true
		l.ids[list.Name] = append(l.ids[list.Name], e.ID)
	}
}

// other returns the first name other than own whose NodeConfig declared the object with the given ID, or "".
func (l listIndex) other(own, id string) (first string) {
	for name := range l.names[id] {
		if name != own && (first == "" || name < first) {
			first = name
		}
	}

	return first
}
