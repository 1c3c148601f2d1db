package store

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestChecksum_DetectsEveryFlippedBit(t *testing.T) {
	for _, value := range []any{5.0, true, map[string]any{"amount": 900.0}} {
		stored := asJSON(value)
		var got any
		check.NoError(t, json.Unmarshal([]byte(stored), &got))
		check.Equal(t, row{stored}.decode(0, &got), true)
		check.Equal(t, got, value)

		for bit := range 8 * len(stored) {
			flipped := []byte(stored)
			flipped[bit/8] ^= 1 << (bit % 8)
			if (row{string(flipped)}).decode(0, &got) {
				t.Errorf("%q passes as %v", flipped, got)
			}
		}
	}
}

func TestReadStep_RefusesDamagedRecord(t *testing.T) {
	for column, damage := range map[string]string{"steps": `'900', '800'`, "item": `'refund', 'refune'`} {
		s := openStore(t, t.TempDir())
		check.NoError(t, s.Update(t.Context(), func(tx *Tx) error {
			step := Step{To: "computing", Data: json.RawMessage(`{"amount":900}`)}
			check.NoError(t, tx.AddItem(&Item{Version: ItemVersion, Agent: "ada", Tool: "refund", Step: step}))
			tx.exec("UPDATE outbox SET " + column + " = replace(" + column + ", " + damage + ")")

			for item := range tx.Items() {
				tx.ReadStep(item)
				check.Equal(t, item.Step, Step{})
				check.Equal(t, item.Agent, "ada")
				check.Equal(t, item.Unreadable != "", true)
			}
			check.Equal(t, tx.CountItems(), 1)
			return nil
		}))
	}
}

func TestReadLog_ReportsDamagedAndMissingLines(t *testing.T) {
	s := New(t.TempDir())
	defer s.Close()
	for _, id := range []string{"intact", "changed", "unreadable", "missing", "last"} {
		s.Log(&LogLine{ID: id, Command: "ls"})
	}
	check.NoError(t, s.Update(t.Context(), func(tx *Tx) error {
		tx.exec(`UPDATE log SET line = replace(line, 'ls', 'lr') WHERE line LIKE '%changed%'`)
		tx.exec(`UPDATE log SET line = replace(line, '{', 'z') WHERE line LIKE '%unreadable%'`)
		tx.exec(`DELETE FROM log WHERE line LIKE '%missing%'`)
		return nil
	}))

	var got []LogLine
	check.Must(s.ReadLog("", 10, func(line *LogLine) error {
		got = append(got, LogLine{ID: line.ID, IsDamaged: line.IsDamaged})
		return nil
	}))
	check.Equal(t, got, []LogLine{
		{ID: "intact"}, {ID: "changed", IsDamaged: true}, {IsDamaged: true}, {IsDamaged: true}, {ID: "last"},
	})
}

func TestEarlierCalls_ForgetsDamagedArguments(t *testing.T) {
	mustUpdate(t, openStore(t, t.TempDir()), func(tx *Tx) {
		tx.AddEarlier("s", EarlierCall{Record: "intact", Args: `{"order":"A-1"}`})
		tx.AddEarlier("s", EarlierCall{Record: "damaged", Args: `{"order":"A-900"}`})
		tx.exec(`UPDATE earlier SET args = replace(args, '900', '800')`)

		calls, _ := tx.EarlierCalls("s")
		check.Equal(t, calls, []EarlierCall{{Record: "intact", Args: `{"order":"A-1"}`}, {Record: "damaged"}})
	})
}
