package image

// kernelRelease returns "", because images for Linux name none.
func kernelRelease() string { return "" }
