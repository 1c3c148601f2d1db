package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

// StateVersion says how one version of the state machine differs from the others. The machine's code reads the
// differences from m.version and never compares numbers. docs/design/changing.md says how to add a version.
type StateVersion struct {
	Number  int64
	Retired []string // actions of other versions that this one rejects

	// AcceptsVersion2 is true if a constitution or a region's layer may have "version: 2". Everything that this
	// format changes follows from its rules, so the state of a region that never adopts it stays as it was.
	AcceptsVersion2 bool
}

// KnownStateVersions returns the state versions that this program can execute, oldest first and without gaps. It must
// keep every released version, because replaying a ledger from its first entry needs them all.
func KnownStateVersions() []StateVersion {
	return []StateVersion{
		{Number: 4, Retired: []string{action.RegionLimitKey}},
		{Number: 5, AcceptsVersion2: true},
	}
}

// checkActionSupported rejects an action that this version of the state machine's rules has retired.
func (v *StateVersion) checkActionSupported(name string) error {
	if slices.Contains(v.Retired, name) {
		return pci.Rejectf(pci.RejectSchema, "payload.action %q is not supported by state version %d",
			action.Clip(name), v.Number)
	}
	return nil
}

// VersionError stops a replica before an entry that needs an unknown state version. It is an [ErrStop]. The replica can
// continue with a binary that supports the version.
type VersionError struct {
	Version        int64  // that the ledger uses from this entry on
	Oldest, Latest int64  // known to this program
	Program        string // a release that knows Version; empty if unknown
}

// Error says which release to install.
func (e *VersionError) Error() string {
	if e.Version < e.Oldest {
		return fmt.Sprintf("state version %d is active, but this binary supports only version %d and later: "+
			"install an older bizra, or create a new region", e.Version, e.Oldest)
	}
	install := "a newer version of bizra that supports it"
	if e.Program != "" {
		install = "bizra " + e.Program + " or newer"
	}
	return fmt.Sprintf("state version %d is activated at this point, "+
		"but this binary supports only versions up to %d: install %s and restart; no data is lost",
		e.Version, e.Latest, install)
}

// Is reports whether target is [ErrStop].
func (e *VersionError) Is(target error) bool { return target == ErrStop }

// findStateVersion returns the version of the state machine's rules with a number, or a [*VersionError] if this binary
// does not support it. program is a release that does, for the error message, or empty.
func (c *Config) findStateVersion(version int64, program string) (*StateVersion, error) {
	for i := range c.StateVersions {
		if c.StateVersions[i].Number == version {
			return &c.StateVersions[i], nil
		}
	}
	return nil, &VersionError{
		Version: version,
		Oldest:  c.StateVersions[0].Number,
		Latest:  c.StateVersions[len(c.StateVersions)-1].Number,
		Program: program,
	}
}

// raiseVersionCommand is the payload of kindRaiseVersion.
type raiseVersionCommand struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // the active version plus one
	Program string   // release that proposes it
}

// EncodeRaiseVersion returns the command that activates the next version of the state machine's rules. The caller must
// have checked that the region's voters support it, because any that do not will stop. program is the caller's release,
// which such nodes tell their operators to install.
func EncodeRaiseVersion(stampMillis, version int64, program string) []byte {
	return encodeCommand(command{
		Kind:        kindRaiseVersion,
		StampMillis: stampMillis,
		Payload:     kv.MustMarshal(raiseVersionCommand{Version: version, Program: program}),
	})
}

// applyRaiseVersion applies the command that activates the next version of the state machine's rules. It ignores a
// command before genesis or for any other version, so a repeated command changes nothing.
func (m *Machine) applyRaiseVersion(payload []byte) error {
	var c raiseVersionCommand
	if err := kv.Unmarshal(payload, &c); err != nil {
		return fmt.Errorf("%w: decode the command that raises the state version: %w", ErrStop, err)
	}
	if m.doc == nil || c.Version != m.head.StateVersion+1 {
		return nil
	}
	return m.raiseVersion(c.Version, action.Clip(c.Program), m.head.nextTime(m.leaderClock).LogMillis)
}

// raiseVersion appends the entry that activates a version of the state machine's rules. program is a release that
// supports it. The entry itself still follows the old version's rules. It returns a [*VersionError] if this binary does
// not support the new version.
func (m *Machine) raiseVersion(version int64, program string, logTime int64) error {
	next, err := m.cfg.findStateVersion(version, program)
	if err != nil {
		return err
	}

	raised := entry.Outcome{Program: program, StateVersion: version}
	if err := m.appendSystemEntry(entry.KindVersion, logTime, raised); err != nil {
		return err
	}

	m.head.StateVersion = version
	m.version = next
	return nil
}

// replayVersion replays an entry that raised the version of the state machine's rules, which must be by exactly one.
func (m *Machine) replayVersion(e *entry.Entry) error {
	if m.doc == nil || e.Outcome.StateVersion != m.head.StateVersion+1 {
		return fmt.Errorf("%w: state version %d follows version %d",
			ErrDiverged, e.Outcome.StateVersion, m.head.StateVersion)
	}
	return m.raiseVersion(e.Outcome.StateVersion, e.Outcome.Program, e.TimeMillis)
}

// IsVersionUnknown reports whether an error is a [*VersionError], which means that this binary is too old or too new.
func IsVersionUnknown(err error) bool {
	_, unknown := errors.AsType[*VersionError](err)
	return unknown
}

// StateVersion returns the active state version, or 0 before genesis.
func (v *View) StateVersion() int64 { return v.head.StateVersion }
