package outbox

import (
	"context"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestFetchBundle_AdvisesRetryIfRegionDoesNotRespond(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := newOutbox(t).FetchBundle(ended, 7, "", nil)
	wantError(t, err, "entry 7 is not attested yet: check `bizra status`")
	check.ErrorIs(t, err, ErrNotAttested)
}
