package calllog

import (
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

// No loss is silent: where damage may have cost a call, the list of calls has an event that says so.

// noteOlderCalls adds an event to a new index, unless the log can supply all calls.
func noteOlderCalls(writer *callindex.Writer, home *homedir.Home) error {
	isComplete := false
	if err := home.Store.View(func(tx *store.Tx) { isComplete = tx.LogIsComplete() }); err != nil || isComplete {
		return err
	}
	return addEvent(writer, &home.Config, store.NewID(),
		"built a new call index; calls that are older than the log remain only if the old index had them intact")
}

// noteDamagedLine adds an event for a damaged line, and marks the call that it names.
func noteDamagedLine(writer *callindex.Writer, config *settings.Config, line *store.LogLine) error {
	if err := writer.Change(writer.FindRecord(line.ID), func(row *callindex.Row) { row.Changed = true }); err != nil {
		return err
	}

	// The ID depends on the line, because a new index reads it again.
	return addEvent(writer, config, wire.ShortID(homefile.ShortDigest(line.First())),
		"found a damaged line in the log, so a call or its result may be wrong or missing; run `bizra doctor`")
}

func addEvent(writer *callindex.Writer, config *settings.Config, id, text string) error {
	if writer.FindRecord(id) != nil {
		return nil
	}

	now := time.Now()
	row := &callindex.Row{Record: id}
	row.Call = wire.Call{At: store.FormatTime(now), AgentID: config.Name, Command: text}
	return writer.Add(now, row)
}
