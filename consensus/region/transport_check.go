package region

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// boundaryType marks a Raft entry that a snapshot covers, and of which only the index and the term are known; see
// [logStore].
const boundaryType raft.LogType = 0xff

// checkRPC returns an error if a peer may not send an RPC, or if the RPC has malformed entries or configurations, which
// would make Raft panic. It may modify the request; see [sanitizeAppendEntries] and
// [transport.maskUnsupportedCandidate].
func (t *transport) checkRPC(from raft.ServerID, command any) error {
	withHeader, ok := command.(raft.WithRPCHeader)
	if !ok {
		return fmt.Errorf("%T has no header", command)
	}

	header := withHeader.GetRPCHeader()

	// Raft trusts the header to identify leaders and candidates, so one peer could impersonate another.
	if string(header.ID) != string(from) || string(header.Addr) != string(from) {
		return fmt.Errorf("%T under the name %q and the address %q",
			command, truncateForLog(header.ID), truncateForLog(header.Addr))
	}
	if err := t.cfg.Admit(from, command); err != nil {
		return fmt.Errorf("%T: %w", command, err)
	}

	switch request := command.(type) {
	case *raft.AppendEntriesRequest:
		// Detect rolled-back disks: this node's own, if it lacks what it has acknowledged, and then those of the
		// leader's majority, if the leader lacks what this node has applied.
		if err := errors.Join(t.checkAcknowledged(from, request), sanitizeAppendEntries(request)); err != nil {
			return err
		}
		return t.checkLeaderLog(from, request.Term, positionsOf(request)...)
	case *raft.InstallSnapshotRequest:
		if err := checkInstallSnapshot(request); err != nil {
			return err
		}
		return t.checkLeaderLog(from, request.Term, LogPosition{Term: request.LastLogTerm, Index: request.LastLogIndex})
	case *raft.RequestVoteRequest:
		// Right after its start, this node denies its vote to a candidate that is behind another running voter.
		t.maskUnsupportedCandidate(&request.LastLogTerm, &request.LastLogIndex)
	case *raft.RequestPreVoteRequest:
		t.maskUnsupportedCandidate(&request.LastLogTerm, &request.LastLogIndex)
	}

	return nil
}

// checkLeaderLog returns an error if the given positions in a leader's log show that it lacks entries that this node
// has applied. It calls the configured check, if there is one; see [Region.checkLeaderLog].
func (t *transport) checkLeaderLog(leader raft.ServerID, term uint64, leaderEntries ...LogPosition) error {
	if t.cfg.CheckLeaderLog == nil {
		return nil
	}
	return t.cfg.CheckLeaderLog(leader, term, leaderEntries...)
}

// acknowledgedBytes is the size of the index that [setAcknowledged] puts into a request.
const acknowledgedBytes = 8

// setAcknowledged adds to a request the last committed index that the follower has acknowledged. A follower whose disk
// was rolled back must learn that before it catches up, which would hide the loss.
//
// The index travels in the deprecated field Leader, which Raft has replaced with the header's address. A pipeline
// leaves that field as it is, but starts only after a request with the index has succeeded.
func setAcknowledged(request *raft.AppendEntriesRequest, index uint64) {
	request.Leader = binary.BigEndian.AppendUint64(nil, index) //nolint:staticcheck // no other field is free
}

// checkAcknowledged returns an error if this node's log ends before the index that it has acknowledged according to the
// leader, which means that its disk was rolled back. [setAcknowledged] has put that index into the request's deprecated
// field Leader.
func (t *transport) checkAcknowledged(from raft.ServerID, request *raft.AppendEntriesRequest) error {
	encoded := request.Leader //nolint:staticcheck // see setAcknowledged

	// A pipelined request has the leader's address in that field instead.
	if len(encoded) != acknowledgedBytes || string(encoded) == string(from) {
		return nil
	}
	return t.cfg.CheckAcknowledged(from, binary.BigEndian.Uint64(encoded))
}

// truncateForLog shortens untrusted bytes for a log or error message.
func truncateForLog(b []byte) string { return string(b[:min(len(b), 80)]) }

// sanitizeAppendEntries returns an error unless a request's entries are consecutive, of known types, and have valid
// configurations. It also lowers the request's commit index to its last entry.
func sanitizeAppendEntries(request *raft.AppendEntriesRequest) error {
	for i, entry := range request.Entries {
		if entry == nil {
			return fmt.Errorf("entry %d of %d is missing", i, len(request.Entries))
		}
		if want := request.PrevLogEntry + 1 + uint64(i); entry.Index != want {
			return fmt.Errorf("entry %d has index %d, not %d", i, entry.Index, want)
		}

		switch entry.Type {
		case raft.LogCommand, raft.LogNoop, raft.LogBarrier:
		case raft.LogConfiguration:
			if _, err := decodeConfiguration(entry.Data); err != nil {
				return fmt.Errorf("entry at index %d: %w", entry.Index, err)
			}
		default:
			return fmt.Errorf("entry at index %d has type %d", entry.Index, entry.Type)
		}
	}

	// The Raft paper commits up to min(leaderCommit, index of the last new entry). hashicorp/raft uses the last entry
	// of the follower's log instead, so it could commit stale entries of a former leader that this request did not
	// check.
	request.LeaderCommitIndex = min(request.LeaderCommitIndex, request.PrevLogEntry+uint64(len(request.Entries)))
	return nil
}

// checkInstallSnapshot returns an error if the metadata of an InstallSnapshot request is invalid.
func checkInstallSnapshot(request *raft.InstallSnapshotRequest) error {
	if request.SnapshotVersion != 1 {
		return fmt.Errorf("unsupported snapshot version %d", request.SnapshotVersion)
	}
	if request.Size < 0 || request.LastLogIndex == 0 || request.LastLogTerm == 0 {
		return fmt.Errorf("invalid snapshot of %d bytes at index %d, term %d",
			request.Size, request.LastLogIndex, request.LastLogTerm)
	}

	// A deposed leader may still send its newer state in a snapshot until it learns of the new term. After a restart,
	// a voter with such a snapshot would look as if it had lost its Raft store.
	if request.LastLogTerm > request.Term {
		return fmt.Errorf("snapshot of term %d from a leader of term %d: there is a newer leader",
			request.LastLogTerm, request.Term)
	}

	_, err := decodeConfiguration(request.Configuration)
	return err
}

// decodeConfiguration is raft.DecodeConfiguration, but it returns an error instead of panicking.
func decodeConfiguration(b []byte) (c raft.Configuration, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("decode a configuration: %v", r)
		}
	}()
	c = raft.DecodeConfiguration(b)
	if len(c.Servers) == 0 {
		return c, fmt.Errorf("decode configuration: no servers")
	}
	return c, nil
}

// checkNoBoundaryEntries returns an error if an outgoing request has a boundary entry: a stub with only the index and
// the term of an entry that a snapshot covers, which must never be replicated. The error matches raft.ErrLogNotFound.
func checkNoBoundaryEntries(request *raft.AppendEntriesRequest) error {
	for _, entry := range request.Entries {
		if entry != nil && entry.Type == boundaryType {
			return fmt.Errorf("only the term of the entry at index %d is known: %w", entry.Index, raft.ErrLogNotFound)
		}
	}
	return nil
}
