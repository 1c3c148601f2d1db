package wire

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/bizra/bizra/pci"
)

// ErasureOrders is a page of a region's erasures. They contain only digests, and the IDs of sessions and agents.
type ErasureOrders struct {
	Orders []ErasureOrder `json:"orders"`
	More   bool           `json:"more,omitempty"`

	Document int64 `json:"document_version"`    // the active one
	KeepDays int   `json:"keep_days,omitempty"` // the node's retention period; 0 if it keeps everything
}

// ErasureOrder is an accepted attachment.erase, as its operators have signed it.
type ErasureOrder struct {
	Index    int64           `json:"index"`
	Envelope json.RawMessage `json:"envelope"`
}

// ConversationEntries lists the entries that have an attachment with a conversation's name.
type ConversationEntries struct {
	Entries []int64 `json:"entries"`
}

// ConversationTag returns what identifies the conversation in a step's data permanently: its keyed tag, or else the
// session of its agent CLI. It may be "".
func ConversationTag(data pci.Value) string {
	return cmp.Or(data.At("conversation").String(), data.At("meta", "cli_session").String())
}

// ConversationName returns the digest by which an order names an agent's conversation, and so the calls that the region
// has not received yet. tag is from [ConversationTag]. With the agentID "", it names that of each invited instance.
func ConversationName(agentID, tag string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte("bizra-conversation\x00"+agentID+"\x00"+tag)))
}
