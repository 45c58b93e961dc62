package storage

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"

	"github.com/tlspu/keel/core/host"
)

// The number and size of the filler files that reserve disk space for the agent. They are deleted
// one at a time, because a jail that is filling the disk soon takes whatever space is freed.
const (
	portions    = 8
	portionSize = 256 << 10
)

// Ballast is a set of files that only occupy disk space, and are deleted when the disk is full. The agent can then
// still write the small records that it needs to stop or delete a jail, or to move a volume. The ballast files are in
// the top directory of Files. The zero value has no ballast. A Ballast is safe for concurrent use.
type Ballast struct{ Files *host.Tree }

func portion(number int) string { return fmt.Sprint("/.ballast-", number) }

// Fill creates the ballast files that are missing. The content is random, because the file system may compress it.
func (b Ballast) Fill(ctx context.Context) error {
	for number := range portions {
		_, err := b.Files.Lstat(portion(number))
		if host.IsMissing(err) {
			content := io.LimitReader(rand.Reader, portionSize)
			_, err = b.Files.Put(ctx, portion(number), content, host.Attr{Private: true, Unsynced: true})
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// Use calls the given function. Each time the function fails because the disk is full, Use deletes one ballast file and
// calls the function again. It returns the result of the last call.
func (b Ballast) Use(write func() error) error {
	err := write()

	for number := range portions {
		if !host.IsNoSpace(err) || b.Files == nil {
			break
		}

		if freed, _ := b.Files.Remove(portion(number)); freed { // otherwise try the next portion
			err = write()
		}
	}

	return err
}
