package permission

// markWritable does nothing, because FreeBSD's cp passes no extended attributes on to a copy.
func markWritable(string) {}

func isMarkedWritable(string) bool { return false }
