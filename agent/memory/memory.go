// Package memory stores, searches and erases memories for local agents.
//
// Each agent signs with its own key and can read only what that key is authorized to read. Memories are submitted
// directly to the region, and [Store.Remember] reports when one is stored. Secrets are masked first, and the project
// path never reaches the ledger. Text is stored locally only while a memory is pending approval.
//
// Most tests of this package need a region, and are in agent/integration.
package memory

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Scopes as agents and people name them. That of a team is team:NAME.
const (
	ScopeProject = "project" // the default
	ScopePerson  = memory.Person
)

// Person is the agent whose key signs for the user. It may name the memories of all their projects.
const Person = "person"

// IDDigits is the length of the short id of a memory.
const IDDigits = 12

const responseTimeout = 30 * time.Second

// Store is the memory of one agent in one project.
type Store struct {
	home       *homedir.Home
	governor   *govern.Governor
	agent, dir string
	person     bool
}

// New returns the memory of an agent that works in a directory. agent is a [policy.Call.Agent], such as "claude-code".
func New(home *homedir.Home, agent, dir string) *Store {
	return &Store{home: home, governor: govern.New(home), agent: agent, dir: dir}
}

// OfPerson returns the memory of the [Person].
func OfPerson(home *homedir.Home, dir string) *Store {
	memories := New(home, Person, dir)
	memories.person = true
	return memories
}

// Note is a text to remember.
type Note struct {
	Text     string
	Scope    string   // "" is [ScopeProject]
	Replaces string   // id of a memory, or a unique prefix
	Sources  []string // the same, or digests of entries
	Until    time.Time
}

// Stored is the result of [Store.Remember].
type Stored struct {
	client.RememberResult
	// PendingID is the whole id of the call, if nothing is stored yet. After its approval, the same call stores the
	// note. People get its [wire.ShortID].
	PendingID string
	Approval  string // the name of its request; see [wire.RequestName]
}

// Remember stores a note, or makes it wait for a person if a rule asks. It is safe to repeat after an error.
func (s *Store) Remember(ctx context.Context, n Note) (*Stored, error) {
	return callRegion(ctx, s, func(ctx context.Context, c *client.Client, me client.Sender) (*Stored, error) {
		note, err := s.completeNote(ctx, c, me, n)
		if err != nil {
			return nil, err
		}

		r, err := s.submitNote(ctx, c, me, note)
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(note.Scope, memory.ProjectPrefix) {
			_ = s.saveProjectDir(s.dir) // without it, the person sees the project's digest
		}

		s.showProjectDirs(r.Similar)
		r.Masked = note.Text != strings.TrimSpace(n.Text)
		return r, nil
	})
}

// RememberApproved is [Store.Remember] for a person who is present. If the note waits, it calls approve with the name
// of its request, and tries again.
func (s *Store) RememberApproved(ctx context.Context, n Note, approve func(name string) error) (*Stored, error) {
	stored, err := s.Remember(ctx, n)
	if err != nil || stored.PendingID == "" {
		return stored, err
	}
	if err := approve(stored.Approval); err != nil {
		return nil, err
	}

	stored, err = s.Remember(ctx, n)
	if err == nil && stored.PendingID != "" {
		return nil, fmt.Errorf("the memory is still pending approval: run `bizra approve %s`, then add it again",
			stored.Approval)
	}
	return stored, err
}

// submitNote sends no text that waits for this machine's user, so that it stays here if they refuse.
func (s *Store) submitNote(ctx context.Context, c *client.Client, me client.Sender, note client.Note) (*Stored, error) {
	if err := s.checkMember(ctx, c, me.AgentID, note.Scope); err != nil {
		return nil, err
	}
	attempt, err := s.evaluateNote(ctx, &note)
	if err != nil {
		return nil, err
	}
	if attempt.mustWait() {
		found, err := c.Recall(ctx, wire.MemoryQuery{Query: note.Text, Scopes: []string{note.Scope}}, me.Key)
		if err != nil {
			return nil, err
		}
		if at := slices.IndexFunc(found, func(m wire.Memory) bool {
			return m.Text == note.Text && cmp.Or(note.Replaces, m.Replaces) == m.Replaces
		}); at >= 0 {
			known := client.RememberResult{ID: found[at].ID, Known: true}
			return &Stored{RememberResult: known}, attempt.forgetRequest(ctx)
		}
		return attempt.requestApproval(ctx)
	}

	r, err := c.Remember(ctx, note, me)
	if err == nil {
		return &Stored{RememberResult: *r}, attempt.forgetRequest(ctx)
	}

	if _, asks := errors.AsType[*client.ApprovalError](err); asks {
		return attempt.requestApproval(ctx)
	}
	if _, refused := errors.AsType[*pci.Reject](err); refused {
		err = errors.Join(fmt.Errorf("the region denied the memory: %w", err), attempt.forgetRequest(ctx))
	}
	return nil, err
}

// checkMember returns an error if a scope is a team's, and the agent is not in that team. The region would refuse the
// memory too, but only after a person has approved it.
func (s *Store) checkMember(ctx context.Context, region *client.Client, agentID, scope string) error {
	team, isTeam := strings.CutPrefix(scope, memory.TeamPrefix)
	if !isTeam {
		return nil
	}

	agent, err := region.Agent(ctx, agentID)
	if err != nil || slices.Contains(agent.Teams, team) {
		return err
	}

	command := "bizra agent teams " + format.Shell(agentID) + " " + strings.Join(append(agent.Teams, team), " ")

	// The operator of a machine's own region is its user.
	if s.home.TeamInvitation() == "" && s.home.IsProtected() {
		command += " --operator-key " + format.Shell(s.home.ApproverPath())
	}
	return fmt.Errorf("only members of team %s can store team memories: ask an operator of the region to run `%s`",
		team, command)
}

// completeNote returns a note with its scope and its ids as the region needs them.
func (s *Store) completeNote(
	ctx context.Context, region *client.Client, me client.Sender, given Note,
) (note client.Note, err error) {
	text := secret.Mask(strings.TrimSpace(given.Text))
	note = client.Note{Text: text, Until: given.Until, Sources: slices.Clone(given.Sources)}
	if note.Text == "" || len(note.Text) > wire.MemoryBytesMax {
		return note, fmt.Errorf("a memory must be 1 to %d bytes, got %d: store one short fact per memory",
			wire.MemoryBytesMax, len(note.Text))
	}
	if len(given.Sources) > memory.SourcesMax {
		return note, fmt.Errorf("a memory can have at most %d sources, got %d: list only the most important ones",
			memory.SourcesMax, len(given.Sources))
	}
	if !given.Until.IsZero() && given.Until.Before(time.Now()) {
		return note, fmt.Errorf("the expiration date %s has already passed: specify a later date or omit it",
			given.Until.Format(time.DateOnly))
	}

	scopes, err := s.resolveScope(given.Scope)
	if err != nil {
		return note, err
	}
	note.Scope = scopes[0]

	if given.Replaces != "" {
		old, err := s.readHere(ctx, region, me, given.Replaces)
		if err != nil {
			return note, err
		}
		note.Replaces = old.ID

		// A memory from before the project's link is corrected where it is.
		if slices.Contains(scopes, old.Scope) {
			note.Scope = old.Scope
		}
	}

	for i, id := range given.Sources {
		if len(id) != 2*sha256.Size || !isHex(id) {
			source, err := s.readHere(ctx, region, me, id)
			if err != nil {
				return note, err
			}
			note.Sources[i] = source.ID
		}
	}

	return note, nil
}

// Recall returns memories, best first. An empty query lists the latest, and the limit 0 is the region's default.
// Without scopes, it searches this project, the person and all teams.
func (s *Store) Recall(ctx context.Context, query string, limit int, scopes ...string) ([]wire.Memory, error) {
	q := wire.MemoryQuery{Query: query, Limit: limit}
	if len(scopes) == 0 {
		scopes = []string{ScopeProject, ScopePerson}
		q.Scopes = []string{wire.AllTeams}
	}

	// More than a page would flood the context of a model.
	if !s.person && limit > wire.MemoriesMax {
		return nil, fmt.Errorf("limit must be at most %d: use different search terms to find more", wire.MemoriesMax)
	}

	resolved, err := s.resolveScopes(scopes)
	if err != nil {
		return nil, err
	}
	q.Scopes = append(q.Scopes, resolved...)
	return s.Search(ctx, q)
}

// Search is [Store.Recall] with the region's names of scopes, for the [Person]. Without scopes, it searches all their
// projects too.
func (s *Store) Search(ctx context.Context, q wire.MemoryQuery) ([]wire.Memory, error) {
	q.Query = secret.Mask(q.Query) // the region may send it to an embedding endpoint
	return callRegion(ctx, s, func(ctx context.Context, c *client.Client, me client.Sender) ([]wire.Memory, error) {
		found, err := c.Recall(ctx, q, me.Key)
		s.showProjectDirs(found)
		return found, err
	})
}

// showProjectDirs replaces the digest in the scope of a project with its directory, for the [Person].
func (s *Store) showProjectDirs(list []wire.Memory) {
	for i := range list {
		s.showProjectDir(&list[i])
	}
}

func (s *Store) showProjectDir(m *wire.Memory) {
	if name, ok := strings.CutPrefix(m.Scope, memory.ProjectPrefix); ok && s.person {
		m.Scope = memory.ProjectPrefix + cmp.Or(format.Tilde(s.projectDir(name)), name)
	}
}

// History returns a memory of any of the person's projects, with its versions. id may be a unique prefix.
func (s *Store) History(ctx context.Context, id string) (*wire.MemoryHistory, error) {
	read := func(ctx context.Context, c *client.Client, me client.Sender) (*wire.MemoryHistory, error) {
		h, err := c.Memory(ctx, id, me.Key)
		if err == nil {
			s.showProjectDir(&h.Memory)
			s.showProjectDirs(h.History)
		}
		return h, err
	}
	return callRegion(ctx, s, read)
}

// Forget erases a memory that [Store.Recall] could find, or an earlier version of one. id may be a unique prefix.
func (s *Store) Forget(ctx context.Context, id string) error {
	_, err := callRegion(ctx, s, func(ctx context.Context, c *client.Client, me client.Sender) (*wire.Memory, error) {
		m, err := s.readHere(ctx, c, me, id)
		if err != nil {
			return nil, err
		}
		return m, s.erase(ctx, c, me, m)
	})
	return err
}

// erase forgets a memory, and the copies of its text that wait for a person.
func (s *Store) erase(ctx context.Context, region *client.Client, me client.Sender, m *wire.Memory) error {
	if err := region.Forget(ctx, m.ID, me); err != nil {
		return err
	}
	return approval.NewManager(s.home).DeleteMemoryRequests(m.Text)
}

// readHere returns a memory, unless it belongs to another project.
func (s *Store) readHere(ctx context.Context, c *client.Client, me client.Sender, id string) (*wire.Memory, error) {
	if !isHex(id) { // it is neither masked nor erasable, so it must not reach the region
		return nil, errors.New("invalid ID: must contain only 0-9 and a-f: search for the ID first, " +
			"and put any other words in the text")
	}

	h, err := c.Memory(ctx, id, me.Key)
	restricted := err == nil && !s.person && strings.HasPrefix(h.Scope, ScopeProject)
	ofOtherProject := restricted && !s.inProject(h.Scope)
	if errors.Is(err, wire.ErrNotFound) || ofOtherProject {
		return nil, fmt.Errorf("memory %.70q not found in the project, person or team scopes: search for the ID first",
			id)
	}
	if err != nil {
		return nil, err
	}
	return &h.Memory, nil
}

func isHex(id string) bool { return strings.Trim(id, "0123456789abcdef") == "" }

// callRegion calls do with a client of the region and the agent's key, after the region has got to know the
// agent.
func callRegion[T any](
	ctx context.Context, s *Store, do func(context.Context, *client.Client, client.Sender) (T, error),
) (result T, err error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()

	home := s.home
	me := client.Sender{AgentID: home.AgentID(s.agent), Mask: func(masked string) string { return masked }}
	if !s.person && me.AgentID == home.AgentID(Person) {
		return result, fmt.Errorf("the name %q is reserved for the user: name the agent after its application", s.agent)
	}
	if err := home.AddAgent(s.agent); err != nil {
		return result, err
	}
	if me.Key, err = home.Key(me.AgentID); err != nil {
		return result, err
	}

	c := home.Connect(client.Config{RetriesMax: len(home.Config.Nodes)})
	defer c.Close()

	if err = home.Outbox().EnsureRegistered(ctx, me.AgentID); err != nil {
		err = fmt.Errorf("failed to look up agent %s in the region (run `bizra status` for details): %w",
			me.AgentID, err)
	} else {
		result, err = do(ctx, c, me)
	}

	_, down := errors.AsType[*net.OpError](err)
	gaveUp := ctx.Err() != nil && err != nil
	if down || gaveUp {
		err = fmt.Errorf("the region is not responding: check `bizra status`, then try again (%w)", err)
	}
	return result, err
}

// Quote returns memories for an agent to read. Each begins a new line, and no text can leave its quotes.
func Quote(all ...wire.Memory) string {
	var b strings.Builder
	for _, m := range all {
		if strings.HasPrefix(m.Scope, ScopeProject) {
			m.Scope = ScopeProject
		}
		fmt.Fprintf(&b, "\n[memory %.*s] scope %q, by %q on %s: %q",
			IDDigits, m.ID, m.Scope, m.Author, m.Time.Time().UTC().Format(time.DateOnly), m.Text)
	}
	return b.String()
}
