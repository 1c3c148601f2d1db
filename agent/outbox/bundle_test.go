package outbox

import (
	"context"
	"testing"
)

func TestFetchBundle_AdvisesRetryIfRegionDoesNotRespond(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := newOutbox(t).FetchBundle(ended, 7, "", nil)
	wantError(t, err, "entry 7 is not attested yet: check `bizra status`")
}
