package outbox

import (
	"context"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

// If the earlier attempts are unknown, the call must not count as a first attempt.
func TestReadAttempts_ReportsUnreadableStoreAndRegion(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	o := newOutbox(t)
	_, err := o.ReadAttempts(ended, "bot", "key")
	check.ErrorIs(t, err, context.Canceled)

	check.NoError(t, homefile.WriteDurably(o.settings.Path(store.File), []byte("garbage")))
	_, err = o.ReadAttempts(ended, "bot", "key")
	check.ErrorIs(t, err, store.ErrDamaged)
}

func TestFetchBundle_AdvisesRetryIfRegionDoesNotRespond(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := newOutbox(t).FetchBundle(ended, 7, "", nil)
	wantError(t, err, "entry 7 is not attested yet: check `bizra status`")
}
