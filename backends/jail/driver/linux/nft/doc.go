// Package nft describes an nftables table as a value, and brings the kernel from one such value to the next in
// one transaction.
package nft
