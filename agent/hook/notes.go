package hook

import (
	"context"
	"strings"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/internal/format"
)

const noteTextBytesMax = 400

// memoriesFor returns [govern.Session.Memories] for the session of a call: the newest memories of its project and its
// person.
func memoriesFor(c *govern.Call) func(context.Context, *govern.Governor) []govern.Note {
	return func(ctx context.Context, g *govern.Governor) (notes []govern.Note) {
		// A laptop is often offline, and the session starts all the same.
		memories := memory.New(g.Home, c.Agent, c.Folder)
		all, _ := memories.Recall(ctx, "", govern.NotesMax, memory.ScopeProject, memory.ScopePerson)
		for i := range all {
			all[i].Text = format.Truncate(all[i].Text, noteTextBytesMax)
			notes = append(notes, govern.Note{ID: all[i].ID, Line: strings.TrimSpace(memory.Quote(all[i]))})
		}
		return notes
	}
}
