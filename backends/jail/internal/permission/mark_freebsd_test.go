package permission

func removeMark(string) {}
