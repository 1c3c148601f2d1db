package settings

import (
	"bytes"
	"context"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/sdk/go/client"
)

// FilePassages has the result of [client.Client.Passages], unless that was empty.
const FilePassages = "passages.json"

// passagesTimeout is for all pages together. Records wait meanwhile.
const passagesTimeout = 10 * time.Second

// refreshPassages replaces the home's copy of the region's injected passages, if they have changed.
func (s *Settings) refreshPassages(ctx context.Context, region *client.Client, finders []string) error {
	ctx, cancel := context.WithTimeout(ctx, passagesTimeout)
	defer cancel()

	passages, err := region.Passages(ctx, finders)
	if err != nil {
		return err
	}

	path := s.Path(FilePassages)
	if len(passages) == 0 {
		return durable.RemoveIfExists(path)
	}

	text := homefile.Marshal(passages)
	if stored, err := homefile.ReadBounded(path); err == nil && bytes.Equal(stored, text) {
		return nil
	}
	return homefile.WriteDurably(path, text)
}
