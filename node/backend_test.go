package node

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
)

// TestAPIErrors checks how the API reports every error of the parts. A request that can be repeated must not look like
// a fault of the node.
func TestAPIErrors(t *testing.T) {
	for _, err := range []error{
		region.ErrNotCommitted, region.ErrUnknownOutcome, region.ErrNotLeader, region.ErrNotBootstrapped,
		region.ErrClockOff,
		region.ErrClosed, region.ErrFailed, fsm.ErrNoState, readindex.ErrNoLeader, voters.ErrRemoved,
	} {
		var un *api.UnavailableError
		if got := toAPIError(fmt.Errorf("deep: %w", err)); !errors.As(got, &un) || un.Reason == "" {
			t.Errorf("%v became %v", err, got)
		}
	}

	var over *api.OverloadedError
	if got := toAPIError(fmt.Errorf("deep: %w", &region.OverloadedError{RetryAfter: 2})); !errors.As(got, &over) || over.RetryAfter != 2 {
		t.Errorf("an overload became %v", got)
	}

	var un *api.UnavailableError
	if got := toAPIError(&region.OverloadedError{Cause: region.ErrDiskLow, RetryAfter: 2}); !errors.As(got, &un) || un.RetryAfter != 2 {
		t.Errorf("a full disk became %v", got)
	}
	if got := toAPIError(submit.ErrTooLarge); pci.CodeOf(got) != pci.RejectSchema {
		t.Errorf("too large became %v", got)
	}
	if got := toAPIError(context.Canceled); !errors.Is(got, context.Canceled) {
		t.Errorf("a context's end became %v", got)
	}
}
