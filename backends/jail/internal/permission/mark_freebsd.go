package permission

// markWritable does nothing on FreeBSD. On Linux, it sets an extended attribute that identifies copies of a directory
// to which a jail could write. That would be useless here, because FreeBSD's cp does not copy extended attributes.
func markWritable(string) {}

func isMarkedWritable(string) bool { return false }
