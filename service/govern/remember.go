package govern

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/memory"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/sdk/go/client"
)

// A memory waits for a person as a call does. Its call id is the one that the region derives from the proof.

// toolMemory names a waiting memory. It is not the name of any tool, because it has a space.
const toolMemory = "store memory"

// heldMemory is the input of a waiting memory.
type heldMemory struct {
	Scope    string    `json:"scope"`
	Text     string    `json:"text"`
	Replaces string    `json:"replaces,omitempty"`
	Sources  []string  `json:"sources,omitempty"`
	Until    time.Time `json:"until,omitzero"`
}

// memoryIn returns the memory of a request, with its salted text. ok is false unless the input shows a memory and
// nothing else.
func (g *Governor) memoryIn(w *ApprovalRequest) (m heldMemory, text detached.Text, ok bool) {
	if w.Tool != toolMemory || json.Unmarshal(w.Text, &m) != nil {
		return m, text, false
	}
	text.Text = m.Text
	_, _ = hex.Decode(text.Salt[:], []byte(g.keyed("memory-salt", w.ID+w.At))) // it is hexadecimal
	input, err := ParseInput(marshal(m))
	return m, text, err == nil && input == w.Input && slices.Equal(w.Effects, memory.Effects(m.Scope))
}

// memoryCall returns the call id of a waiting memory, or "".
func (g *Governor) memoryCall(w *ApprovalRequest) string {
	m, text, ok := g.memoryIn(w)
	if !ok {
		return ""
	}
	s := memory.Store{Scope: m.Scope, Text: text.Sum(), Replaces: m.Replaces, Sources: m.Sources}
	if !m.Until.IsZero() {
		s.Until = m.Until.UnixMilli()
	}
	return s.Call()
}

// MemoryRequest returns the request for a note: the one that waits, or a new one that is not stored. It gives the note
// the request's salt, expiry and approval. waits is true if a rule asks, and nobody has approved the note yet.
func (g *Governor) MemoryRequest(agent, folder string, n *client.Note) (w *ApprovalRequest, waits bool, err error) {
	judge, _ := g.liveJudge() // the region has the last word
	j := judge.decide(memory.Effects(n.Scope))
	if j.Decision == effect.Deny {
		return nil, false, errors.New(j.reason())
	}

	w = &ApprovalRequest{
		ID:      newLogID(),
		At:      timeText(time.Now()),
		AgentID: g.AgentID(agent),
		Project: projectOf(folder),
		Folder:  folder,
		Tool:    toolMemory,
		Text:    marshal(heldMemory{n.Scope, n.Text, n.Replaces, n.Sources, n.Until.UTC().Truncate(time.Second)}),
		Effects: j.Effects,
	}
	if w.Input, err = ParseInput(w.Text); err != nil {
		return nil, false, err
	}

	w.Call = g.callID(w)
	for _, other := range g.WaitingCalls() { // the expiry may differ, because a command computes it anew
		m, _, ok := g.memoryIn(other)
		if ok && other.AgentID == w.AgentID && m.Scope == n.Scope && m.Text == n.Text && m.Replaces == n.Replaces && slices.Equal(m.Sources, n.Sources) &&
			!other.over() && !other.Ending && !w.Approved() {
			w = other
		}
	}

	m, text, _ := g.memoryIn(w)
	n.Salt = text.Salt
	n.Until = m.Until
	if w.Approved() {
		n.Approval = w.Call
	}
	return w, j.Decision == effect.Ask && !w.Approved(), nil
}

// HoldRequest stores a request until a person decides. It leaves one that is stored already, which a person may just
// have approved.
func (g *Governor) HoldRequest(w *ApprovalRequest) error {
	if !missing(g.waitingPath(w.ID)) {
		return nil
	}
	return errors.Join(g.forgetOld(g.WaitingCalls()), writeJSON(g.waitingPath(w.ID), w, false))
}

// DropRequest deletes a request, if it is stored.
func (g *Governor) DropRequest(w *ApprovalRequest) error {
	return durable.RemoveIfExists(g.waitingPath(w.ID))
}

// DropMemoryRequests deletes the waiting memories with a text.
func (g *Governor) DropMemoryRequests(text string) (err error) {
	for _, w := range g.WaitingCalls() {
		if m, _, ok := g.memoryIn(w); ok && m.Text == text {
			err = errors.Join(err, g.DropRequest(w))
		}
	}
	return err
}

// ProjectName returns a name for the project that a folder is in. A git worktree belongs to the project of its
// repository. The name is a keyed digest of the path, so no file in a project can claim the name of another one.
func (g *Governor) ProjectName(folder string) string {
	return g.keyed("project", repositoryOf(folder))[:32]
}

// KeepProject stores the folder of a project on this machine, for [Governor.ProjectFolder].
func (g *Governor) KeepProject(folder string) error {
	return writeOnce(g.path(dirMemory, keyOf(g.ProjectName(folder))+".folder"), []byte(strings.TrimSuffix(repositoryOf(folder), "/.git")))
}

// ProjectFolder returns the folder of the project with a [Governor.ProjectName], or "" if this machine has not kept it.
func (g *Governor) ProjectFolder(name string) string {
	folder, _ := os.ReadFile(g.path(dirMemory, keyOf(name)+".folder"))
	return string(folder)
}

// repositoryOf returns the path of the .git of a folder's project. It need not exist.
func repositoryOf(folder string) string {
	git := filepath.Join(cmp.Or(realProject(folder), folder), ".git")
	// The repository must point back to the worktree.
	if own := pointsTo(git); filepath.Base(filepath.Dir(own)) == "worktrees" && pointsTo(filepath.Join(own, "gitdir")) == git {
		git = filepath.Dir(filepath.Dir(own))
	}
	return git
}

// pointsTo returns the path in one of git's files, after following links, or "".
func pointsTo(file string) string {
	const bytesMax = 4096
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() || info.Size() > bytesMax {
		return ""
	}

	text, _ := os.ReadFile(file) //nolint:gosec // it is only compared
	path := strings.TrimSpace(strings.TrimPrefix(string(text), "gitdir:"))
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(file), path)
	}

	path, _ = filepath.EvalSymlinks(path) // "" after an error
	return path
}
