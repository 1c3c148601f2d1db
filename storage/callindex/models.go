package callindex

import (
	"context"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// The tables for the model responses and for their audits. Each keeps only its latest rows.
const modelSchema = `
CREATE TABLE responses (n INTEGER PRIMARY KEY, entry INTEGER, tier TEXT, backend TEXT, model TEXT, weights TEXT,
	failed INTEGER, tokens INTEGER, cost INTEGER,
	first_token INTEGER, took INTEGER); -- cost and the times may be null
CREATE TABLE audits (n INTEGER PRIMARY KEY, entry INTEGER, time INTEGER, auditor TEXT, provider TEXT, model TEXT,
	verdict TEXT, difference REAL, threshold REAL);
`

// Any agent can claim any response. These limits keep the sums from overflowing, and the replies small.
const (
	claimedMax   = 1 << 40
	nameBytesMax = 128
	usesMax      = 100
	auditsMax    = 20
)

// addModel adds the response or the audit in an entry, if it has one.
func (w *Writer) addModel(entry *parsedEntry) {
	k := &entry.keys
	if k.To == "" || k.Gate != "" {
		return
	}

	meta := &entry.meta
	name := func(claimed string) string { return format.Truncate(claimed, nameBytesMax) }
	if audit := meta.Audit; audit != nil {
		w.exec(`INSERT INTO audits VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?)`, entry.Index, entry.ClockMillis(), k.AgentID,
			name(audit.Provider), name(audit.Model), name(audit.Verdict), audit.Difference, audit.Threshold)
		w.exec(`DELETE FROM audits WHERE n <= last_insert_rowid() - ?`, auditsMax)
	}

	model := meta.Inference
	if model == nil || model.ModelResponse == nil {
		return
	}

	count := func(claimed int64) int64 { return min(max(claimed, 0), claimedMax) }
	countOrNull := func(claimed *int64) any {
		if claimed == nil {
			return nil
		}
		return count(*claimed)
	}

	// In a call, data.previous is about the call before it.
	failed := meta.Result == wire.ResultFailed
	if !entry.IsCall() {
		failed = entry.parentResult() == wire.ResultFailed
	}
	tokens := count(model.InputTokens) + count(model.CachedTokens) + count(model.OutputTokens)

	w.exec(`INSERT INTO responses VALUES (NULL, ?, ?, ?, ?, ?, ?6, ?7, ?8, iif(?6, NULL, ?9), iif(?6, NULL, ?10))`,
		entry.Index, name(model.Tier), name(model.Backend), name(model.Model), name(model.Weights),
		failed, tokens, countOrNull(model.Cost), countOrNull(model.FirstTokenMillis), count(model.TookMillis))
	w.exec(`DELETE FROM responses WHERE n <= last_insert_rowid() - ?`, wire.ModelResponsesMax)
}

// modelUses finds a percentile as the least time that at least this share of the responses with a time do not exceed.
const modelUses = `SELECT tier, backend, model, weights,
	max(entry), count(*), sum(failed), count(*) - count(cost), sum(tokens), ifnull(sum(cost), 0),
		min(first_token) FILTER (WHERE first_share >= 0.5),
			min(first_token) FILTER (WHERE first_share >= 0.95),
			min(took) FILTER (WHERE took_share >= 0.5)
	FROM (SELECT *, cume_dist() OVER (PARTITION BY tier, backend, model, weights, first_token IS NULL
		ORDER BY first_token) AS first_share,
		cume_dist() OVER (PARTITION BY tier, backend, model, weights, took IS NULL ORDER BY took) AS took_share
			FROM responses)
	GROUP BY 1, 2, 3, 4 ORDER BY 6 DESC, 1, 2, 3, 4 LIMIT ?`

// Models sums up the latest model responses, and lists the latest audits.
func (x *Index) Models(ctx context.Context) (*wire.Models, error) {
	used, err := queryAll(ctx, x, modelUses, []any{usesMax}, func(u *wire.ModelUse) []any {
		return []any{
			&u.Tier, &u.Backend, &u.Model, &u.Weights, &u.Latest, &u.Responses, &u.Failed, &u.Unpriced, &u.Tokens,
			&u.Cost,
			&u.FirstTokenP50Millis, &u.FirstTokenP95Millis, &u.TookP50Millis,
		}
	})
	if err != nil {
		return nil, err
	}

	audits, err := queryAll(ctx, x,
		`SELECT entry, time, auditor, provider, model, verdict, difference, threshold FROM audits ORDER BY n DESC`, nil,
		func(a *wire.ModelAudit) []any {
			return []any{&a.Entry, &a.Time, &a.Auditor, &a.Provider, &a.Model, &a.Verdict, &a.Difference, &a.Threshold}
		})
	return &wire.Models{Used: append([]wire.ModelUse{}, used...), Audits: append([]wire.ModelAudit{}, audits...)}, err
}
