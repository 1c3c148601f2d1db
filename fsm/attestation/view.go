package attestation

import (
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
)

// View reads the module's records.
type View struct {
	state    store.Reader
	region   string
	document int64
}

// NewView returns the view of a region's state. document is the version of the active federation document.
func NewView(state store.Reader, region string, document int64) View {
	return View{state: state, region: region, document: document}
}

// ViewOf returns the view of the state that is being changed. The region must have a ledger.
func ViewOf(ex *module.Exec) View { return NewView(ex.ParentTx, ex.Region.Name, ex.Doc.Version) }
