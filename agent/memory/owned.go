package memory

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// exportLineBytesMax has room for a text in which JSON needs six bytes for each one.
const exportLineBytesMax = 64 << 10

// importedMax limits the memories of one file. A short line takes many times its size in RAM.
const importedMax = 200_000

// ListOwned returns all that the [Person] and their agents have stored and not forgotten, oldest first. Without scopes,
// it looks in all. A memory in a team that they have left has no text.
func (s *Store) ListOwned(ctx context.Context, scopes ...string) (all []wire.Memory, err error) {
	if !s.person {
		return nil, errNotPerson
	}

	// Each batch has a time limit of its own.
	const batch = 10 * wire.MemoriesMax
	query := wire.MemoryQuery{Owned: true, Limit: batch}
	if query.Scopes, err = s.resolveScopes(scopes); err != nil {
		return nil, err
	}

	for {
		found, err := s.Search(ctx, query)
		if err != nil {
			return nil, err
		}

		all = append(all, found...)
		if len(found) < batch {
			slices.Reverse(all)
			return all, nil
		}
		query.After = found[batch-1].Index
	}
}

// ListLeftBehind returns the live memories that this project stored before its link, which the other side cannot read.
func (s *Store) ListLeftBehind(ctx context.Context) ([]wire.Memory, error) {
	scopes, err := s.ProjectScopes()
	if err != nil || len(scopes) == 1 {
		return nil, err
	}

	owned, err := s.ListOwned(ctx, scopes[1:]...)
	return slices.DeleteFunc(owned, func(m wire.Memory) bool { return m.Revoked || isObsolete(m) }), err
}

// isObsolete reports whether a memory is erased, replaced or expired.
func isObsolete(m wire.Memory) bool {
	expired := m.Until != 0 && !m.Until.Time().After(time.Now())
	return m.Text == "" || m.ReplacedBy != "" || expired
}

// ForgetAll erases memories of [Store.ListOwned]. It is safe to repeat after an error.
func (s *Store) ForgetAll(ctx context.Context, memories []wire.Memory) error {
	if !s.person {
		return errNotPerson
	}

	for i, m := range memories {
		_, err := callRegion(ctx, s, func(ctx context.Context, c *client.Client, me client.Sender) (struct{}, error) {
			return struct{}{}, s.erase(ctx, c, me, &m)
		})
		if err != nil {
			return fmt.Errorf("forgot %d of %s; run the same command again to forget the rest: %w",
				i, format.Count(len(memories), "memory", "memories"), err)
		}
	}
	return nil
}

// ParseExport reads one memory in JSON from each line. It needs only a text.
func ParseExport(file io.Reader) (all []wire.Memory, err error) {
	const advice = "each line must be an object with a text field, as written by `bizra memory export`"

	lines := bufio.NewScanner(file)
	lines.Buffer(nil, exportLineBytesMax)
	number := 1
	for ; lines.Scan(); number++ {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}

		if len(all) == importedMax {
			return nil, fmt.Errorf("the file contains more than %d memories: split it and import each part",
				importedMax)
		}

		var m wire.Memory
		if json.Unmarshal(lines.Bytes(), &m) != nil || (m.Text == "" && m.ID == "") {
			return nil, fmt.Errorf("line %d is not a valid memory: %s", number, advice)
		}
		all = append(all, m)
	}

	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("failed to read line %d: %w: %s", number, err, advice)
	}
	return all, nil
}

// Imported counts what [Store.Import] has done.
type Imported struct {
	Stored  int `json:"stored"`
	Known   int `json:"known"`   // the scope had the text already
	Skipped int `json:"skipped"` // replaced, expired or without a text
}

// Approve lets the person approve the waiting call of rest[0]. The other memories follow, and may wait too.
type Approve func(call string, rest []wire.Memory) error

// CountByScope returns how many memories [Store.Import] would take for each scope, under the names that they have.
func CountByScope(memories []wire.Memory) map[string]int {
	counts := map[string]int{}
	for i := range memories {
		if !isObsolete(memories[i]) {
			counts[cmp.Or(memories[i].Scope, ScopeProject)]++
		}
	}
	return counts
}

// Import stores memories anew, with this agent as their author. They keep their scopes if scope is "". It is safe to
// repeat after an error.
func (s *Store) Import(
	ctx context.Context, memories []wire.Memory, scope string, approve Approve,
) (count Imported, err error) {
	live := slices.DeleteFunc(slices.Clone(memories), isObsolete)
	count.Skipped = len(memories) - len(live)

	// All scopes are resolved first, so that the person sees where each memory goes.
	for i := range live {
		name := cmp.Or(scope, live[i].Scope)
		scopes, err := s.resolveScope(name)
		if err != nil {
			return count, fmt.Errorf("nothing was imported: %w", err)
		}
		if dir, ok := s.dirOfScope(name); ok {
			_ = s.saveProjectDir(dir) // without it, the person sees the project's digest
		}
		live[i].Scope = scopes[0]
	}

	for i, m := range live {
		note := Note{Text: m.Text, Scope: m.Scope, Sources: m.Sources}
		if m.Until != 0 {
			note.Until = m.Until.Time()
		}

		stored, err := s.RememberApproved(ctx, note, func(call string) error { return approve(call, live[i:]) })
		switch {
		case err != nil:
			return count, fmt.Errorf("stopped at memory %d of %d (%.40q); it is safe to run the command again: %w",
				i+1, len(live), secret.Mask(m.Text), err)
		case stored.Known:
			count.Known++
		default:
			count.Stored++
		}
	}
	return count, nil
}

// Move stores the memories of [Store.ListLeftBehind] where the link points. Only then does it erase the originals.
func (s *Store) Move(ctx context.Context, memories []wire.Memory, approve Approve) error {
	if _, err := s.Import(ctx, memories, ScopeProject, approve); err != nil {
		return err
	}
	return s.ForgetAll(ctx, memories)
}
