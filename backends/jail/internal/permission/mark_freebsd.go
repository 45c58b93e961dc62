package permission

// markWritable does nothing on FreeBSD. The mark exists to identify copies of a directory, and FreeBSD's cp does not
// copy extended attributes.
func markWritable(string) {}

func isMarkedWritable(string) bool { return false }
