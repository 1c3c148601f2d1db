package main

// mutants returns one mutant for each invariant of docs/spec/safety.md, and for the rules in its later sections.
// If a leader checks in advance what the state machine enforces, both checks are disabled.
func mutants() []mutant { return append(invariantMutants(), ruleMutants()...) }

func invariantMutants() []mutant {
	return []mutant{
		{
			name: "1. one chain of documents: the light client adopts any document",
			edits: []edit{{
				"protocol/certificate/client.go",
				"a.CheckStep(c.historyEnd, isPinned)",
				"a.Parse()",
			}},
			tests: []string{"./protocol/certificate"},
		},
		{
			name: "2. trust never goes back: a certificate of a former quorum counts",
			edits: []edit{{
				"protocol/certificate/verified.go",
				"err = checkKeys(point, doc)",
				"if err = checkKeys(point, doc); errors.Is(err, ErrRetired) { return Verified{point: point, note: served}, nil }",
			}},
			tests: []string{"./protocol/certificate"},
		},
		{
			name: "3. one lock: a vote does not become the lock",
			edits: []edit{{
				"fsm/attestation/vote.go",
				"lock.extend(checkpoint.HeadOf(next), cmd.Proof)",
				"(&Lock{Head: lock.Head}).extend(checkpoint.HeadOf(next), cmd.Proof)",
			}},
			tests: []string{"./fsm/attestation", "-run", "Vote|Lock"},
		},
		{
			name: "4. a lock moves only by a proof: it moves to any longer ledger",
			edits: []edit{
				{"fsm/attestation/lock.go", "case !next.Extends(l.Head, proof):", "case false:"},
				{"consensus/attest/vote.go", "err := mirror.Contains(r.lock);", "err := error(nil);"},
			},
			tests: []string{"./fsm/attestation", "-run", "Vote|Lock"},
		},
		{
			name: "5. only people restart a lock: a new generation begins without one",
			edits: []edit{{
				"fsm/attestation/lock.go",
				"kept = checkpoint.KeptHead(after.Keeps)",
				"kept = checkpoint.TreeHead{}",
			}},
			tests: []string{"./fsm/attestation", "-run", "Vote|Lock"},
		},
		{
			name: "5. only people restart a lock: an approval accepts any loss",
			edits: []edit{{
				"fsm/documents/choice.go",
				"if locked <= next.Readmitted().Keeps.Entries {",
				"if locked >= 0 {",
			}},
			tests: []string{"./fsm/attestation", "-run", "Readmission"},
		},
		{
			name: "6. hand over before voting: f+1 regions that finished an earlier handover suffice",
			edits: []edit{{
				"consensus/amend/locks.go",
				"finished > 2*federation.FaultsTolerated(regions)",
				"finished > federation.FaultsTolerated(regions)",
			}},
			tests: []string{"./consensus/amend", "-run", "Earlier"},
		},
		{
			name: "6. hand over before voting: the reported locks are ignored",
			edits: []edit{{
				"consensus/amend/locks.go",
				"move, ok := l.selectLock(h, origin, lock)",
				"move, ok := attestation.LockMove{To: lock}, true",
			}},
			tests: []string{"./consensus/amend"},
		},
		{
			name: "7. a mirror is a cache: a snapshot is not compared with the lock",
			edits: []edit{{
				"consensus/follow/syncbounds.go",
				"if f.cfg.attestationLock != nil {",
				"if false {",
			}},
			tests: []string{"./consensus/follow", "./sim", "./sim/twins", "-run", "Lock|Snapshot|Away"},
		},
	}
}

func ruleMutants() []mutant {
	return []mutant{
		{
			name:  "imported states: a verification outlives its keys",
			edits: []edit{{"fsm/snapshot_verification.go", "verification.Version >= doc.KeysSince()", "true"}},
			tests: []string{"./consensus/follow", "-run", "Verif"},
		},
		{
			name:  "clients: a history of voters counts whoever sends it",
			edits: []edit{{"p2p/discover/evaluate.go", "if !was.isVoter(key) && !v.next.isVoter(key) {", "if false {"}},
			tests: []string{"./p2p/discover"},
		},
		{
			name:  "old disks: a rejected data directory starts again",
			edits: []edit{{"node/datadir/rejected.go", "return rejection", "return nil"}},
			tests: []string{"./sim/twins", "-run", "TestKeptSchedules/reverted"},
		},
		{
			name: "old disks: a certificate beyond the ledger is ignored",
			edits: []edit{{
				"consensus/attester/loss.go",
				"known == nil || (!known.lost && known.head.Size < head.Size)",
				"known != nil",
			}},
			tests: []string{"./consensus/attester", "-run", "Loss"},
		},
		{
			name: "recovery: entries are replayed without a proof",
			edits: []edit{{
				"consensus/mirrorfetch/entries.go",
				"!checkpoint.HeadOf(certified).Extends(extended, batch.Proof)",
				"extended.Size == 0",
			}},
			tests: []string{"./consensus/mirrorfetch", "-run", "Liar"},
		},
		{
			name: "recovery: a mirror is served without an approval",
			edits: []edit{{
				"consensus/mirrorfetch/server.go",
				"case s.approvalOf(key, origin) != approvalActive:",
				"case false:",
			}},
			tests: []string{"./consensus/mirrorfetch", "-run", "Approv"},
		},
		{
			name: "deletion: the node's own retention period is ignored",
			edits: []edit{{
				"node/retention/deletable.go",
				"return min(before, store.size)",
				"return store.size",
			}},
			tests: []string{"./node/retention", "./node/integration"},
		},
		{
			name: "joining: a pending request counts as accepted",
			edits: []edit{{
				"node/internal/auth/admission.go",
				"State: grant.Pending, Reason: grant.ReasonPending}",
				"Accepted: true}",
			}},
			tests: []string{"./node/internal/auth", "-run", "TestAdmission_"},
		},
		{
			name:  "access: grants outlive the operator who issued them",
			edits: []edit{{"fsm/registry/removal.go", "revoked = &former", "continue"}},
			tests: []string{"./fsm/registry", "-run", "OperatorRemoval"},
		},
		{
			name: "access: a removed operator keeps its grants alone",
			edits: []edit{{
				"fsm/documents/removal.go",
				"payload.Action != action.FederationApprove",
				"payload.Action != action.AgentRevoke",
			}},
			tests: []string{"./fsm/documents", "-run", "RemovedOperator"},
		},
	}
}
