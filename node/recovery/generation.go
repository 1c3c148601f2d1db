package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/client"
)

// recoveryTriesMax limits the attempts to append the recovery entry. The state machine may append due entries first.
const recoveryTriesMax = 8

// Commit appends an entry that the operator signs, and makes this node the region's only voter. After that, the node
// can be started. It serves only operators until one of them reopens the region.
//
// If the federation has only one region, the entry also begins its next generation, with new keys. Otherwise the node
// requests readmission, and the region signs nothing until the other regions have adopted its new keys.
func (r *Recovery) Commit(ctx context.Context) error {
	if err := r.commit(ctx); err != nil {
		return fmt.Errorf("recover the region: %w", err)
	}
	return nil
}

func (r *Recovery) commit(ctx context.Context) error {
	if r.Report.Resumed {
		request, err := r.newRequest()
		if err != nil {
			return err
		}
		return r.finish(request, nil)
	}

	// This needs the ledger as it was before the recovery entry.
	if err := keepSnapshots(ctx, r.dataDir, r.machine); err != nil {
		return err
	}

	entries := r.machine.Size()
	next, applied, err := r.beginGeneration()
	if err != nil {
		return err
	}

	// The request comes first, so that nothing changes if it cannot be made.
	request, err := r.newRequest()
	if err != nil {
		return err
	}
	r.cfg.afterStep("signed")

	// This cannot be undone, so it follows the refusals above. It precedes the installation, because a resumed recovery
	// skips it.
	if err := r.eraseInBackup(ctx); err != nil {
		return err
	}
	if err := r.keepDamagedFiles(); err != nil {
		return err
	}
	if err := r.prepareAttachments(ctx, entries); err != nil {
		return err
	}
	r.reportKeptFiles()

	if err := r.installWorkingCopy(ctx, applied, next); err != nil {
		return err
	}
	return r.finish(request, next)
}

// beginGeneration appends the recovery entry. It returns the index of its command, and the document that it has
// adopted, if any. A workstation's region gets only an empty command, as the position of its new Raft snapshot.
func (r *Recovery) beginGeneration() (next *federation.Document, applied uint64, err error) {
	if r.cfg.Operator == nil {
		empty := fsm.Command{Index: r.raft.Index, Term: r.raft.Term, Data: fsm.EncodeProofs(0, nil)}
		_, err := r.machine.Apply([]fsm.Command{empty})
		return nil, empty.Index, err
	}

	if next, err = r.nextGeneration(); err != nil {
		return nil, 0, err
	}
	applied, err = r.appendRecoveryEntry(next)
	return next, applied, err
}

// eraseInBackup applies the erasures that the report has announced.
func (r *Recovery) eraseInBackup(ctx context.Context) error {
	if r.Report.BackupErasures == 0 {
		return nil
	}

	// The recovered node never gets these attachments, so a backup that is read-only does not stop it.
	erased, err := r.cfg.Backup.Erase(ctx, r.machine)
	r.Report.Erased = erased
	if err != nil {
		r.Report.EraseError = err.Error()
	}
	return context.Cause(ctx)
}

func (r *Recovery) recoveries() (documents.Generations, error) {
	return fsm.Query(r.machine, func(v *fsm.View) (documents.Generations, error) { return v.Documents().Generations() })
}

// nextGeneration returns the document with the new keys of a region that is alone, and nil for any other region.
func (r *Recovery) nextGeneration() (*federation.Document, error) {
	active := r.machine.ActiveDocument()
	if len(active.Regions) > 1 {
		return nil, nil //nolint:nilnil // the regions choose the document together
	}

	earlier, err := r.recoveries()
	if err != nil {
		return nil, err
	}
	logKey, cosignKey, err := r.dataDir.RecoveryKeys(len(earlier) + 1)
	if err != nil {
		return nil, err
	}

	next := active.Next()
	next.BeginGeneration(r.dataDir.Identity.Region, logKey, cosignKey)
	if err := next.Check(); err != nil {
		return nil, err
	}
	return next, nil
}

// newRequest returns the signed readmission request for the ledger's latest recovery, or nil if the region is alone.
func (r *Recovery) newRequest() (*federation.Readmission, error) {
	doc := r.machine.ActiveDocument()
	if len(doc.Regions) == 1 {
		return nil, nil //nolint:nilnil // there is nobody to ask
	}

	// The other regions verify the request with their document, which the ledger may have lost.
	if r.dataDir.Document.Version > doc.Version {
		doc = r.dataDir.Document
	}

	recoveries, err := r.recoveries()
	if err != nil {
		return nil, err
	}

	request := &federation.Readmission{Region: r.dataDir.Identity.Region, Voter: r.listedVoter(doc)}
	if request.Keeps, err = r.keptEntries(recoveries[len(recoveries)-1]); err != nil {
		return nil, err
	}
	if request.LogKey, request.CosignKey, err = r.dataDir.RecoveryKeys(len(recoveries)); err != nil {
		return nil, err
	}

	now := r.cfg.Env.Wall().UnixMilli()
	signers := append([]pci.Signer{r.cfg.Operator}, r.cfg.Cosigners...)
	if err := doc.SignReadmission(request, now, signers...); err != nil {
		return nil, err
	}
	if r.Report.Readmission, err = doc.Readmit(request, now); err != nil {
		return nil, fmt.Errorf("the other regions would reject the readmission request: %w", err)
	}
	return request, nil
}

// keptEntries returns the entries that the region guarantees not to change. Those after them stay in its ledger too.
func (r *Recovery) keptEntries(recovery documents.Recovery) (federation.LedgerPrefix, error) {
	return fsm.Query(r.machine, func(v *fsm.View) (keeps federation.LedgerPrefix, err error) {
		certified, _, err := v.LatestCertificate()
		if err != nil {
			return keeps, err
		}

		// The other regions have the same certified entries. After those, they may have copied different ones from
		// another voter or from a Byzantine node.
		if certified != nil {
			return federation.LedgerPrefix{Entries: certified.Size, Root: certified.Root}, nil
		}

		keeps.Entries = recovery.Kept
		keeps.Root, err = v.Ledger().Root(recovery.Kept)
		return keeps, err
	})
}

// listedVoter returns the survivor as the next version of a document lists it. It needs no address there, because it
// dials the other regions.
func (r *Recovery) listedVoter(doc *federation.Document) federation.Voter {
	self := federation.Voter{Name: r.Report.Survivor, NodeKey: r.dataDir.NodeKey.Public()}
	isUsableName := federation.IsName(self.Name)

	for i := range doc.Regions {
		region := &doc.Regions[i]
		for _, voter := range region.Voters {
			if voter.NodeKey == self.NodeKey {
				self.Addresses = slices.Clone(voter.Addresses)
			}
			if voter.Name == self.Name && region.Name != r.dataDir.Identity.Region {
				isUsableName = false
			}
		}
	}

	// A ledger allows more names than a document, where they must also differ from those in other regions.
	if !isUsableName {
		self.Name = setup.RestoredName(r.dataDir.Identity.Region)
	}
	return self
}

// prepareAttachments salvages the node's attachments if they are damaged, and adds the backup's attachments of the
// first entries, without those that the ledger has erased. It then records which inputs are lost.
func (r *Recovery) prepareAttachments(ctx context.Context, entries int64) error {
	erasures, err := r.machine.Erasures(0)
	if err != nil {
		return err
	}

	repair := attachmentstore.Repair{
		Entries: entries, Erasures: erasures, RemainsDir: region.AttachmentDir(r.Report.DamagedFiles),
		HasLostEntries: r.Report.LogDamage != "",
	}
	if r.cfg.Backup != "" {
		repair.Backup = r.cfg.Backup.AttachmentDir()
	}
	if loss := r.Report.Loss; loss != nil {
		repair.HasLostEntries, repair.LostErasures = true, loss.erasures
	}

	return fsm.WithView(r.machine, func(v *fsm.View) error {
		repair.IsSigned = func(index int64, digest [32]byte) (bool, error) {
			if index >= entries {
				return false, nil
			}

			// The attachments of a pruned entry are in the archive.
			e, err := v.Entry(index)
			if errors.Is(err, merkle.ErrPruned) {
				return false, nil
			}
			return err == nil && e.AdmitsAttachment(digest), err
		}
		if err := r.raft.PrepareAttachments(repair); err != nil {
			return err
		}

		inputs, err := newStoppedNode(r.dataDir.Dir, v, nil).findAbsentInputs(ctx)
		if err != nil {
			return err
		}
		return r.raft.MarkLost(inputs.Missing(erasures, nil).Unaccepted)
	})
}

// installWorkingCopy checks the working copy, and makes it the node's state. applied is the index of its last command.
// next is the document that it has adopted, or nil.
func (r *Recovery) installWorkingCopy(ctx context.Context, applied uint64, next *federation.Document) error {
	err := r.machine.Close()
	r.machine = nil
	if err != nil {
		return err
	}

	checking := func(_ string, done, total int64) { r.cfg.Progress("checking", done, total) }
	if err := fsm.Check(ctx, r.store, r.stateConfig(), checking); err != nil {
		return fmt.Errorf("check the ledger in %s: %w", r.dataDir.Dir, err)
	}
	if err := r.closeCopy(); err != nil {
		return err
	}

	// A request of an earlier recovery has other keys.
	if err := r.dataDir.RemoveReadmission(); err != nil {
		return err
	}

	// A read replica has no keys for the document before.
	if next != nil && !r.dataDir.Votes() {
		if err := r.dataDir.SaveDocument(next); err != nil {
			return err
		}
	}
	r.cfg.afterStep("checked")

	if err := r.raft.Install(applied); err != nil {
		return err
	}
	r.cfg.afterStep("installed")
	return nil
}

// finish saves the readmission request, if there is one, and removes the state that the node had as a read replica.
// next is the document that the recovery has adopted, or nil.
func (r *Recovery) finish(request *federation.Readmission, next *federation.Document) error {
	if request != nil {
		if err := r.dataDir.SaveReadmission(request); err != nil {
			return err
		}
	}

	// This follows the installation, because until then the ledger has neither the new node key nor the document.
	// After a crash in between, the files are still damaged, so the recovery can be repeated.
	if len(r.Report.Replaced) > 0 || r.Report.LostRegionKeys {
		r.dataDir.Identity.Name = r.Report.Survivor
		if err := r.dataDir.SaveRepaired(r.Report.Replaced, cmp.Or(next, r.dataDir.Document)); err != nil {
			return err
		}
	}

	// The node may start again, because the new state is verified, and the new generation has no votes to forget.
	if err := durable.RemoveIfExists(r.dataDir.Path(datadir.FileLost)); err != nil {
		return err
	}
	if err := datadir.ClearRejection(r.dataDir.Dir); err != nil {
		return err
	}

	r.cfg.afterStep("requested")

	// The key could still read a mirror, and a later recovery would find its approval expired.
	if err := durable.RemoveIfExists(r.dataDir.Path(datadir.FileRecoveryKey)); err != nil {
		return err
	}

	followed := r.dataDir.Path(datadir.DirFollow)
	return errors.Join(os.RemoveAll(snapshot.PathOf(followed)), os.RemoveAll(followed))
}

// appendRecoveryEntry appends the recovery entry, and returns the index of its command. The entry contains the ledger's
// size and root, so begin signs it again if the state machine appends due entries first.
func (r *Recovery) appendRecoveryEntry(next *federation.Document) (applied uint64, err error) {
	survivor := federation.Key(r.dataDir.NodeKey.Public())
	var last fsm.Receipt
	for range recoveryTriesMax {
		if err := errors.Join(r.replaceLostVoter(survivor), r.updateReport()); err != nil {
			return 0, err
		}

		data := map[string]any{
			"survivor": survivor.String(),
			"entries":  r.Report.Entries,
			"root":     r.Report.Root,
			"kept":     r.kept,
		}
		if next != nil {
			data["version"] = next.Version
			data["digest"] = fmt.Sprintf("%x", next.Digest())
		}

		proof, err := r.sign(action.RegionRecover, data)
		if err != nil {
			return 0, err
		}

		command := fsm.EncodeProofs(r.cfg.Env.Wall().UnixMilli(), [][]byte{proof})
		if next != nil {
			command = fsm.EncodeAdopt(r.cfg.Env.Wall().UnixMilli(), proof, next.Canonical())
		}

		applied, last, err = r.apply(command)
		if err != nil || last.Accepted() {
			return applied, err
		}
		if r.machine.Size() == r.Report.Entries {
			break
		}
	}

	return 0, fmt.Errorf("the entry that resumes the region was rejected: %s", last.Message())
}

// replaceLostVoter makes the survivor a voter in place of a lost one, unless it is a voter.
func (r *Recovery) replaceLostVoter(survivor federation.Key) error {
	standing, err := r.readSurvivorState()
	if err != nil || standing.self != nil {
		return err
	}

	// Any voter will do, but two must not have the same name.
	namesake := slices.IndexFunc(standing.voters, func(v registry.Voter) bool { return v.Name == r.Report.Survivor })
	lost := federation.Key(standing.voters[max(namesake, 0)].NodeKey)

	proof, err := r.sign(action.RegionVoter, map[string]any{
		"op": action.VoterReplace, "node": survivor.String(), "name": r.Report.Survivor, "replaces": lost.String(),
	})
	if err != nil {
		return err
	}

	_, rec, err := r.apply(fsm.EncodeProofs(r.cfg.Env.Wall().UnixMilli(), [][]byte{proof}))
	if err == nil && !rec.Accepted() {
		err = fmt.Errorf("the entry that makes this node a voter was rejected: %s", rec.Message())
	}
	return err
}

// sign returns the canonical form of an operator's proof.
func (r *Recovery) sign(action string, data map[string]any) ([]byte, error) {
	doc := r.machine.ActiveDocument()
	data["region"] = r.dataDir.Identity.Region
	if len(r.cfg.Cosigners) > 0 {
		signed := &federation.Cosigners{AtMillis: r.cfg.Env.Wall().UnixMilli()}
		if err := doc.Cosign(r.dataDir.Identity.Region, action, data, signed, r.cfg.Cosigners...); err != nil {
			return nil, err
		}
	}

	v, err := pci.FromGo(data)
	if err != nil {
		return nil, err
	}

	proof, err := pci.Sign(pci.Draft{
		Timestamp:  r.cfg.Env.Wall(),
		AgentType:  pci.AgentPAT,
		AgentID:    client.Operator(r.cfg.Operator).AgentID,
		Action:     action,
		Data:       v,
		PolicyHash: doc.PolicyHash(),
		IhsanScore: client.IhsanScoreDefault,
		SNRScore:   client.SNRScoreDefault,
	}, r.cfg.Operator)
	if err != nil {
		return nil, err
	}
	return proof.Canonical(), nil
}

// apply applies a command with one proof, and returns the command's index.
func (r *Recovery) apply(command []byte) (index uint64, rec fsm.Receipt, err error) {
	index = r.raft.Index
	r.raft.Index++
	res, err := r.machine.Apply([]fsm.Command{{Index: index, Term: r.raft.Term, Data: command}})
	if err != nil {
		return index, rec, err
	}
	return index, res[0].Receipts[0], nil
}
