package callindex

import (
	"context"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// RowOf returns the row of a call without attachments.
func RowOf(call wire.Call) *Row { return &Row{Row: calls.Row{Call: call}} }

// ReadLedger adds the first entries of a ledger, as many as one transaction takes.
func (x *Index) ReadLedger(ctx context.Context, ledger fsm.ViewOpener) error {
	_, _, err := x.indexNextBatch(ctx, ledger, -1)
	return err
}
