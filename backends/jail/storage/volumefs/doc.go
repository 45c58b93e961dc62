// Package volumefs copies, exports, imports and transfers the files of volumes. It trusts neither the files,
// which a running jail may change at any moment, nor an archive, nor a sender.
//
// The agent runs whatever walks a tree through package filework.
package volumefs

// entryCost is the space that is charged for each file, so that a limit in bytes also bounds inodes.
const entryCost = 4096

// A fileID identifies a file with several hard links.
type fileID struct {
	device uint64
	inode  uint64
}
