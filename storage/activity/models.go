package activity

import (
	"context"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// The tables for the answers of models and for their audits. Each keeps only its newest rows.
const modelSchema = `
CREATE TABLE answers (n INTEGER PRIMARY KEY, entry INTEGER, tier TEXT, backend TEXT, model TEXT, weights TEXT, failed INTEGER, tokens INTEGER, cost INTEGER,
	first_token INTEGER, took INTEGER); -- cost and the times may be null
CREATE TABLE audits (n INTEGER PRIMARY KEY, entry INTEGER, time INTEGER, auditor TEXT, provider TEXT, model TEXT, verdict TEXT, difference REAL, threshold REAL);
`

// Any agent can claim any answer. These limits keep the sums from overflowing, and the replies small.
const (
	claimedMax   = 1 << 40
	nameBytesMax = 128
	usesMax      = 100
	auditsMax    = 20
)

// addModel adds the answer or the audit in an entry, if it has one. k is the result of [Keys].
func (w *Writer) addModel(e *fsm.Entry, k *wire.Entry) {
	if k.To == "" || k.Gate != "" {
		return
	}

	meta, _ := e.Envelope.Payload.Data.Get("meta")
	name := func(path ...string) string { return format.Clip(text(meta, path...), nameBytesMax) }
	if a := member[wire.Audit](meta, "audit"); a != nil {
		w.exec(`INSERT INTO audits VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?)`, e.Index, e.TimeMillis, k.AgentID,
			name("audit", "provider"), name("audit", "model"), name("audit", "verdict"), a.Difference, a.Threshold)
		w.exec(`DELETE FROM audits WHERE n <= last_insert_rowid() - ?`, auditsMax)
	}

	a, _ := meta.Get("inference")
	count := func(name string) any { // nil if it is missing
		if _, has := a.Get(name); !has {
			return nil
		}
		return min(max(number(a, name), 0), claimedMax)
	}
	if count("took_ms") == nil { // only the step that ends a call has it
		return
	}

	w.exec(`INSERT INTO answers VALUES (NULL, ?, ?, ?, ?, ?, ?6, ifnull(?7, 0) + ifnull(?8, 0) + ifnull(?9, 0), ?10, iif(?6, NULL, ?11), iif(?6, NULL, ?12))`, e.Index,
		name("inference", "tier"), name("inference", "backend"), name("inference", "model"), name("inference", "weights"), k.To == "failed" || name("result") == "failed",
		count("input_tokens"), count("cached_tokens"), count("output_tokens"), count("cost"), count("first_token_ms"), count("took_ms"))
	w.exec(`DELETE FROM answers WHERE n <= last_insert_rowid() - ?`, wire.ModelAnswersMax)
}

// modelUses finds a percentile as the least time that at least this share of the answers with a time do not exceed.
const modelUses = `SELECT tier, backend, model, weights, max(entry), count(*), sum(failed), count(*) - count(cost), sum(tokens), ifnull(sum(cost), 0),
		min(first_token) FILTER (WHERE first_share >= 0.5), min(first_token) FILTER (WHERE first_share >= 0.95), min(took) FILTER (WHERE took_share >= 0.5)
	FROM (SELECT *, cume_dist() OVER (PARTITION BY tier, backend, model, weights, first_token IS NULL ORDER BY first_token) AS first_share,
		cume_dist() OVER (PARTITION BY tier, backend, model, weights, took IS NULL ORDER BY took) AS took_share FROM answers)
	GROUP BY 1, 2, 3, 4 ORDER BY 6 DESC, 1, 2, 3, 4 LIMIT ?`

// Models sums up the newest answers of models, and lists the newest audits.
func (x *Index) Models(ctx context.Context) (*wire.Models, error) {
	used, err := search(ctx, x, modelUses, []any{usesMax}, func(u *wire.ModelUse) []any {
		return []any{
			&u.Tier, &u.Backend, &u.Model, &u.Weights, &u.Newest, &u.Answers, &u.Failed, &u.Unpriced, &u.Tokens,
			&u.Cost,
			&u.FirstTokenP50Millis, &u.FirstTokenP95Millis, &u.TookP50Millis,
		}
	})
	if err != nil {
		return nil, err
	}

	audits, err := search(ctx, x, `SELECT entry, time, auditor, provider, model, verdict, difference, threshold FROM audits ORDER BY n DESC`, nil, func(a *wire.ModelAudit) []any {
		return []any{&a.Entry, &a.Time, &a.Auditor, &a.Provider, &a.Model, &a.Verdict, &a.Difference, &a.Threshold}
	})
	return &wire.Models{Used: append([]wire.ModelUse{}, used...), Audits: append([]wire.ModelAudit{}, audits...)}, err
}
