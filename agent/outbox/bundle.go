package outbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
)

// bundleTimeout is well below the 30 seconds for which an SDK waits for a response.
const bundleTimeout = 20 * time.Second

// ErrNotAttested indicates that a later attempt to fetch a bundle may succeed.
var ErrNotAttested = errors.New("not attested yet")

// FetchBundle waits until the proof with a digest is attested, and returns its bundle with some of its attachments.
// entry, the index in its receipt, only names it in errors: after a recovery, another proof may have that index.
func (o *Outbox) FetchBundle(
	ctx context.Context, entry int64, digest string, attachments []attachment.Attachment,
) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, bundleTimeout)
	defer cancel()
	region := o.Connect()
	defer region.Close()

	encoded, err := region.Bundle(ctx, digest, true)
	if err != nil {
		return nil, fmt.Errorf("entry %d is %w: check `bizra status`, and retry: %w", entry, ErrNotAttested, err)
	}

	bundle, err := certificate.ParseBundle(encoded)
	if err != nil {
		return nil, err
	}
	bundle.Attachments = attachments
	bundle.State = nil // a tool's server has no use for it, and its form changes with the state version
	return bundle.Marshal()
}
