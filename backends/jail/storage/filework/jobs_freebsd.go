package filework

func systemJobs() []job { return nil }
