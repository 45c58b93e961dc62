package image

// kernelRelease returns "", because Linux images do not require a particular kernel release.
func kernelRelease() string { return "" }
