package children

import "github.com/bizra/bizra/fsm/internal/kv"

const (
	stateChildren      kv.Prefix = "children"        // number of children that are not removed
	stateChild         kv.Prefix = "child/"          // ‖ name
	stateChildDocument kv.Prefix = "child-document/" // ‖ name: canonical form of its document
	stateChildLedger   kv.Prefix = "child-ledger/"   // ‖ name ‖ "/" ‖ region
)

func regionRecordKey(child, region string) []byte {
	return stateChildLedger.Key(child + "/" + region)
}
