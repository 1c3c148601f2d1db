package attestation

import "github.com/bizra/bizra/fsm/internal/kv"

// The tables of this module. Every Raft snapshot has them.
const (
	keyCertified   = 'A' // number of certified checkpoints
	keyCertificate = 'C' // ‖ number of a checkpoint: its certificate
	keyLock        = 'V' // ‖ region: this region's [Lock] on it
	keyHandover    = 'O' // see pendingKey, pastHandoversKey, ownHeadKey and [View.lastHandoverVersion]
	keyEvidence    = 'Q' // ‖ region: evidence that it signed contradicting checkpoints
	keyConfirmed   = 'c' // ‖ region: the [checkpoint.StateID] that this region's operators have confirmed for it
)

func certificateKey(number int64) []byte { return kv.Numbered(keyCertificate, number) }

func lockKey(origin string) []byte { return append([]byte{keyLock}, origin...) }

func evidenceKey(origin string) []byte { return append([]byte{keyEvidence}, origin...) }

func confirmedKey(origin string) []byte { return append([]byte{keyConfirmed}, origin...) }

// pendingKey is the key of [View.PendingOrigins].
func pendingKey() []byte { return []byte{keyHandover, '?'} }

// pastHandoversKey is the key of the record of [archiveHandover].
func pastHandoversKey() []byte { return []byte{keyHandover, '<'} }

// ownHeadKey is the key of the record of [saveOwnHead].
func ownHeadKey() []byte { return []byte{keyHandover, '!'} }
