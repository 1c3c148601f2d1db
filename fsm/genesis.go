package fsm

import (
	"encoding/binary"
	"fmt"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// joiningStateVersion is the oldest version that the regions of a running federation may know.
const joiningStateVersion = 4

// EncodeGenesis returns the command that creates the ledger with a federation document, under the latest version of the
// state machine's rules. A region that joins later begins with one that the others can replay, and raises it
// as they do.
func EncodeGenesis(stampMillis int64, document []byte) []byte {
	version := int64(LatestStateVersion)
	if doc, err := federation.Parse(document); err == nil && doc.Version > 1 && !doc.Constitution.Version2 {
		version = joiningStateVersion
	}

	return encodeCommand(command{
		Kind:        kindGenesis,
		StampMillis: stampMillis,
		Payload:     append(binary.AppendVarint(nil, version), document...),
	})
}

// applyGenesis applies the command that creates the ledger. Its payload is the version of the state machine's rules,
// followed by the federation document; see [EncodeGenesis].
func (m *Machine) applyGenesis(payload []byte) error {
	version, n := binary.Varint(payload)
	if n <= 0 {
		return fmt.Errorf("%w: the bootstrap command does not specify a state version", ErrStop)
	}
	return m.appendGenesis(version, payload[n:])
}

// appendGenesis appends the first entry of the ledger, which records the federation document and the state version, and
// initializes the state from that document. It does nothing if the ledger has entries.
func (m *Machine) appendGenesis(version int64, document []byte) (err error) {
	// Two leaders may both have seen an empty ledger, and both proposed genesis.
	if m.log.Size() > 0 {
		return nil
	}
	if m.version, err = m.cfg.findStateVersion(version, ""); err != nil {
		return err
	}

	doc, err := m.parseDocument(document)
	if err != nil {
		return err
	}

	if !m.exec().CanRead(doc) {
		return fmt.Errorf("%w: state version %d cannot have this constitution", documents.ErrUntrusted, version)
	}

	// The document must be a version of the one that this node was configured to trust.
	if err := m.documents.CheckLineage(m.txn, m.cfg.Region, doc); err != nil {
		return err
	}
	if err := m.useDocument(doc); err != nil {
		return err
	}

	// The document says that this region continues an earlier ledger after a recovery, which a new ledger would
	// contradict.
	if kept := m.region.Keeps.Entries; kept > 0 {
		return fmt.Errorf("%w: region %s must continue its existing ledger, keeping %d entries",
			documents.ErrUntrusted, m.cfg.Region, kept)
	}

	m.head = headRecord{
		StateVersion: version, TimeMillis: m.leaderClock, DocumentVersion: doc.Version, DocumentDigest: doc.Digest(),
		TimestampWindowMillis: m.constitution.Thresholds.TimestampWindowMillis,
	}
	documents.Bootstrap(m.txn, doc)

	if err := m.registry.Bootstrap(m.exec()); err != nil {
		return err
	}
	m.actionTxn.Merge()

	if err := m.activateMarketRules(); err != nil {
		return err
	}

	return m.appendSystemEntry(entry.KindGenesis, m.head.TimeMillis, entry.Outcome{
		Document: doc.Version, DocumentDigest: hexOf(m.head.DocumentDigest[:]), StateVersion: version,
	})
}
