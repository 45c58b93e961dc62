// Package appliance tests keel spec apply on hosts that are in use, while another machine watches.
package appliance
