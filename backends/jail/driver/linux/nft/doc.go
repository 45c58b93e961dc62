// Package nft builds nftables tables and loads them into the kernel. A [Table] describes the desired chains and sets,
// and each rule is a list of [Part] values. [Table.Load] sends only the difference from the previous Table, normally in
// one transaction. The Linux driver and its firewall package use it for all their nftables rules.
package nft
