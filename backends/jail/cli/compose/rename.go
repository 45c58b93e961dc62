package compose

import "strings"

// NameIn returns the name that a volume or a Secret of a Compose file has in a project, such as shop-data for data.
func NameIn(project, key string) string { return qualify(project, key) }

// Rename returns the name that an object of one project has in another. It reports false if the name does not follow
// from the project, as with a volume that has the key name.
func Rename(name, from, to string) (string, bool) {
	const anyKey = "x"

	key, isInProject := strings.CutPrefix(name, strings.TrimSuffix(qualify(from, anyKey), anyKey))

	return qualify(to, key), isInProject
}
