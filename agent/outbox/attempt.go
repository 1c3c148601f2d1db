package outbox

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/wire"
)

// Each attempt of a call with an idempotency key opens a session whose id follows from that key: NAME, NAME.2 and so
// on. The region lets only one step open a session, and all instances of the agent can read its state. So a recovered
// run finds out whether its call may have run, without any further state in the region.

// AttemptsMax limits the attempts of a call, because each one costs a read.
const AttemptsMax = 32

var (
	// ErrAttemptExists indicates that another attempt of the same call was faster.
	ErrAttemptExists = errors.New("another attempt of the call has begun")
	// ErrTooManyAttempts indicates a call that has had [AttemptsMax] attempts.
	ErrTooManyAttempts = fmt.Errorf("%w: the call has reached the limit of %d attempts", errRejected, AttemptsMax)
)

// Attempts is what the region knows about the earlier attempts of a call.
type Attempts struct {
	Next       string // the session that the next attempt must open
	MayHaveRun bool   // an earlier attempt has succeeded, or has no result
}

// ReadAttempts reads the earlier attempts of the call with an idempotency key.
func (o *Outbox) ReadAttempts(ctx context.Context, agentID, key string) (found Attempts, err error) {
	region := o.Connect()
	defer region.Close()

	// Anybody could guess the key of a call, so the permanent id has only a keyed digest of it.
	digest := o.settings.CallSalt([]byte("attempt " + key))
	first := o.attemptPrefix() + hex.EncodeToString(digest[:16])

	for number := 1; number <= AttemptsMax; number++ {
		found.Next = first
		if number > 1 {
			found.Next += "." + strconv.Itoa(number)
		}
		if err := o.awaitSubmitted(ctx, agentID, found.Next); err != nil {
			return found, err
		}

		session, err := region.Session(ctx, found.Next)
		if errors.Is(err, wire.ErrNotFound) {
			return found, nil
		}
		if err != nil {
			return found, err
		}

		wasBlocked := session.Last.State == StateSuspended
		found.MayHaveRun = found.MayHaveRun || (!wasBlocked && session.Failed == 0)
	}
	return found, ErrTooManyAttempts
}

// awaitSubmitted waits until the outbox has no item of a session. Otherwise an attempt that has just failed would seem
// to run, and the record of a lost one could end the session of the next.
func (o *Outbox) awaitSubmitted(ctx context.Context, agentID, session string) error {
	for {
		var isQueued bool
		err := o.store.View(func(tx *store.Tx) { isQueued = tx.HasItems(agentID, session) })
		if err != nil || !isQueued {
			return err
		}

		_ = o.submitWithin(ctx, deliveryTimeout) // `bizra status` shows waiting items
		if err := periodic.Sleep(ctx, deliveryPoll); err != nil {
			return err
		}
	}
}

// attemptPrefix returns how the sessions of attempts begin. Instances share them, so only a workstation names its home.
func (o *Outbox) attemptPrefix() string {
	if o.settings.IsDisposable() {
		return "call-"
	}
	return o.SessionPrefix("call")
}

func (o *Outbox) isAttempt(session string) bool { return strings.HasPrefix(session, o.attemptPrefix()) }

// bundleTimeout is well below the 30 seconds for which an SDK waits for a response.
const bundleTimeout = 20 * time.Second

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
		return nil, fmt.Errorf("entry %d is not attested yet: check `bizra status`, and retry: %w", entry, err)
	}

	bundle, err := certificate.ParseBundle(encoded)
	if err != nil {
		return nil, err
	}
	bundle.Attachments = attachments
	return bundle.Marshal()
}
