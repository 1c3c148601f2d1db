package region

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/internal/durable"
)

// Old parts of the state are rarely read, so a leader may learn of damage only when a snapshot fails. The receiver's
// word is no proof, because its own disk may be at fault. The leader therefore verifies its state before it sends the
// next snapshot. If that is damaged, it keeps voting, because the region is short of a voter already, and transfers
// leadership.

var (
	errSnapshotInvalid    = errors.New("the sender's state failed verification")
	errSnapshotUnreadable = errors.New("cannot read a file of the snapshot")
)

// suspectState is called with the error of a snapshot that could not be sent.
func (r *Region) suspectState(err error) {
	isRejected := strings.Contains(err.Error(), errSnapshotInvalid.Error()) // Raft's transport carries only the text
	isUnreadable := errors.Is(err, errSnapshotUnreadable) && !errors.Is(err, attachmentstore.ErrDamaged)
	if isRejected || isUnreadable {
		r.isStateSuspect.Store(true)
	}
}

// knownStateDamage returns the damage that [Region.RecordStateDamage] has recorded, or "".
func (r *Region) knownStateDamage() string {
	if damage := r.stateDamage.Load(); damage != nil {
		return *damage
	}
	return ""
}

// copyIntactState is [replica.copyState], but fails if the state is damaged.
func (r *Region) copyIntactState(dir string) (applied uint64, err error) {
	if r.isStateSuspect.Swap(false) && r.cfg.FindDamage != nil {
		if err := r.verifyOwnState(dir); err != nil {
			return 0, err
		}
	}
	if damage := r.knownStateDamage(); damage != "" {
		r.isSnapshotIncomplete.Store(true)
		return 0, errors.New(damage)
	}

	applied, err = r.replica.copyState(dir)
	if isLostFile(err) {
		r.isStateSuspect.Store(true)
	}
	return applied, err
}

// verifyOwnState verifies a temporary copy of the state in dir, and records its damage. Reading the state itself would
// stop this voter.
func (r *Region) verifyOwnState(dir string) error {
	_, damage := r.replica.copyState(dir)
	if damage == nil {
		damage = r.cfg.FindDamage(r.ctx, dir)
	} else if !isLostFile(damage) {
		return damage
	}

	if damage != nil {
		r.RecordStateDamage(dir, damage)
	}
	return os.RemoveAll(dir)
}

// RecordStateDamage records the damage that was found in a copy of the state in dir, and returns its description. From
// then on, also after a restart, the voter reports it in its status, and sends its state to no other voter.
func (r *Region) RecordStateDamage(dir string, damage error) string {
	text, _, _ := strings.Cut(damage.Error(), "\n") // closing the copy repeats the error
	text = strings.ReplaceAll(text, dir, r.snapshots.stateDir)
	r.stateDamage.Store(&text)
	r.cfg.Logger.Error("this voter's state is damaged; run `bizra status` to see what to do", "error", text)

	if err := r.disk.writeFile(r.stateDamagePath(), []byte(text)); err != nil {
		r.cfg.Logger.Error("a restart will forget the damage until the next check", "error", err)
	}
	return text
}

// ClearStateDamage forgets the recorded damage. Call it after a copy of the state has passed its verification.
func (r *Region) ClearStateDamage() error {
	r.stateDamage.Store(nil)
	return durable.RemoveIfExists(r.stateDamagePath())
}

// loadStateDamage reads the recorded damage of a state that was just opened.
func (r *Region) loadStateDamage() {
	text, _ := os.ReadFile(r.stateDamagePath()) // there is usually none
	r.stateDamage.Store(new(string(text)))
}

// stateDamagePath is in the state's directory, so that the record goes when a repair or a snapshot replaces that.
func (r *Region) stateDamagePath() string { return filepath.Join(r.snapshots.stateDir, "BIZRA-DAMAGE") }

func isLostFile(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EIO) }
