package api

import (
	"context"
	"log/slog"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	numberMax       = 1 << 53 // in a query or a path
	patternsFromMax = 1 << 20 // more patterns than a node stores
)

const (
	idParam          = "id"
	afterParam       = "after"
	fromParam        = "from"
	beforeParam      = "before"
	limitParam       = "limit"
	consistencyParam = "consistency"
	waitParam        = "wait"
	timeoutParam     = "timeout"
	sinceParam       = "since"
	untilParam       = "until"
	stepParam        = "step"
)

var (
	digestPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)
	proofPattern  = regexp.MustCompile(
		`^([0-9]{1,18}|[0-9a-f]{64}|[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})$`)
	licensePattern = regexp.MustCompile(`^(0|[1-9][0-9]{0,17})$`)
)

func id(about string) param { return param{in: inPath, name: idParam, about: about} }

func like(p param, pattern *regexp.Regexp, must string) param {
	p.pattern = pattern
	p.must = must
	return p
}

func digestID(of string) param {
	return like(id("Digest of "+of), digestPattern, "the digest of "+of+" (64 lowercase hex digits)")
}

func proofID() param {
	return like(id("The proof's envelope digest, `envelope_id`, or entry index"), proofPattern,
		"an envelope digest (64 lowercase hex digits), an envelope_id (UUID), or an entry index")
}

func after() param {
	return param{in: inQuery, name: afterParam, about: "Pagination cursor: the `next` value from the previous page"}
}

func number(name, about string, high int64) param {
	return param{in: inQuery, name: name, about: about, high: high}
}

func limit(most, otherwise int64) param {
	return param{
		in:        inQuery,
		name:      limitParam,
		about:     "Maximum number of items per page",
		low:       1,
		high:      most,
		otherwise: strconv.FormatInt(otherwise, 10),
	}
}

func pageLimit() param { return limit(wire.PageItemsMax, wire.PageItemsDefault) }

func timeStep() param {
	const about = "Length of each time bucket, as a multiple of `5m`"
	return param{in: inQuery, name: stepParam, otherwise: "1h", about: about}
}

func consistency() param {
	return param{
		in:        inQuery,
		name:      consistencyParam,
		choices:   []string{string(Linearizable), string(Stale)},
		otherwise: string(Linearizable),
		about: "`linearizable` includes everything that was acknowledged before the request; " +
			"`stale` reads this node's local state and does not require a leader",
	}
}

// waiting returns the parameters of a read that can wait for attestation.
func waiting(first param) []param {
	return []param{
		first, consistency(),
		{
			in:      inQuery,
			name:    waitParam,
			choices: []string{outcome.FinalityCommitted, outcome.FinalityAttested, wire.FinalityRoot},
			about: "Wait until the proof reaches this finality or `timeout` expires. " +
				"With `root`, the bundle extends to the root of the tree",
		},
		{
			in:      inQuery,
			name:    timeoutParam,
			longest: wire.WaitMax,
			about:   "How long to wait, such as `10s`; requires `wait`",
		},
	}
}

type section struct {
	name   string
	routes []route
}

func (s *Server) sections() []section {
	all := []section{
		{"Proofs", s.proofRoutes()},
		{"Sessions and agents", s.sessionRoutes()},
		{"Approvals", s.requestRoutes()},
		{"Access", s.grantRoutes()},
		{"Audit log", s.callRoutes()},
		{"Memories", s.memoryRoutes()},
		{"Market", s.marketRoutes()},
		{"Rules", s.ruleRoutes()},
		{"Ledger", slices.Concat(s.entryRoutes(), s.ledgerRoutes(), s.snapshotRoutes())},
		{"Tree of federations", s.treeRoutes()},
		{"Node", s.nodeRoutes()},
	}

	for _, section := range all {
		for i := range section.routes {
			section.routes[i] = section.routes[i].withGeneration()
		}
	}

	return all
}

func (s *Server) proofRoutes() []route {
	submit := post(auth.Anonymous, "/v1/proofs", "Submit a proof, or a batch of up to 512 proofs, one per line",
		oneOf{form("envelope"), form("submission")}, outcome.Receipt{}, s.submit)
	submit.takes[wire.MediaNDJSON] = submit.takes[wire.MediaJSON]
	submit.gives[wire.MediaJSON] = oneOf{outcome.Receipt{}, form("packed")}
	submit.gives[wire.MediaNDJSON] = oneOf{outcome.Receipt{}, form("packed"), wire.Problem{}}
	submit.params = []param{{
		in:    inHeader,
		name:  wire.HeaderPrefer,
		about: "with `" + wire.PreferPacked + "`, the receipt of an accepted step may be a packed string",
	}, {
		in:      inQuery,
		name:    waitParam,
		choices: []string{outcome.FinalityCommitted, outcome.FinalityAttested},
		about:   "With `attested`, wait up to 5 s for a certificate. Check the `finality` of each receipt",
	}}

	submit.decides = true
	return []route{
		submit,
		get(auth.Agent, "/v1/proofs/{id}", "Get the receipt of a recorded proof", outcome.Receipt{}, s.receipt,
			waiting(proofID())...).
			or(http.StatusNotFound, http.StatusGone, http.StatusConflict),
		read(s, auth.Agent, "/v1/proofs/{id}/inclusion", "Get the Merkle inclusion proof for a proof's ledger entry",
			inclusion, proofID()).
			or(http.StatusNotFound, http.StatusGone),
		get(auth.Agent, "/v1/proofs/{id}/bundle", "Get a bundle to verify a proof's ledger entry offline",
			form("bundle"),
			s.bundle, waiting(proofID())...).
			or(http.StatusNotFound, http.StatusGone, http.StatusConflict).showing(),
		get(auth.Agent, "/v1/proofs/{id}/attachments", "Get a proof's attachments", form("attachments"),
			s.texts, proofID(), consistency()).
			or(http.StatusNotFound, http.StatusGone).showing(),
	}
}

func (s *Server) sessionRoutes() []route {
	session := id("Session ID")
	agent := id("Agent ID")
	filter := func(name, about string) param { return param{in: inQuery, name: name, about: about} }
	return []route{
		read(s, auth.Agent, "/v1/sessions", "List sessions, sorted by ID", sessions, after(), pageLimit()),
		read(s, auth.Agent, "/v1/sessions/{id}", "Get the current state of a session", oneSession,
			session).
			or(http.StatusNotFound),
		get(auth.Agent, "/v1/sessions/{id}/history", "List the steps of a session, oldest first", wire.History{},
			s.history,
			session, number(fromParam, "Number of the first step", numberMax), pageLimit(),
			consistency()).
			or(http.StatusNotFound).showing(),
		get(auth.Agent, "/v1/sessions/{id}/trace",
			"Get a session's belief and token usage over time, and its graph lanes", wire.Trace{}, s.trace,
			session,
			number(beforeParam, "Entry index at which the graph page starts",
				numberMax)).
			or(http.StatusGone, http.StatusNotFound).showing(),
		get(auth.Agent, "/v1/sessions/{id}/bundle", "Get a bundle to verify a session's current state offline",
			form("bundle"), s.sessionBundle, waiting(session)...).
			or(http.StatusGone, http.StatusNotFound, http.StatusConflict).showing(),
		read(s, auth.Agent, "/v1/agents", "List registered agents, sorted by ID", agents, after(), pageLimit()),
		read(s, auth.Agent, "/v1/agents/{id}", "Get an agent's registration, outcomes and limits", oneAgent,
			agent).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/agents/{id}/approvals", "List the approvals of an agent's calls, oldest first",
			approvalsOfAgent, agent),
		s.spendingRoute(),
		get(auth.Agent, "/v1/patterns",
			"List the patterns stored on this node, sorted by the number of children that report them", wire.Patterns{},
			s.patterns,
			filter("region", "Filter by region"), filter("agent", "Filter by agent"),
			filter("name", "Filter by name"),
			number(fromParam, "Number of patterns to skip", patternsFromMax), pageLimit()),
		get(auth.Agent, "/v1/patterns/{id}", "Get a pattern with its signed envelope", wire.PatternRecord{},
			s.pattern, digestID("the envelope that elevated a pattern")).
			or(http.StatusNotFound),
	}
}

func (s *Server) callRoutes() []route {
	times := []param{
		{in: inQuery, name: sinceParam, date: true, about: "Only calls recorded at or after this time"},
		{in: inQuery, name: untilParam, date: true, about: "Only calls recorded before this time"},
	}
	filters := append(slices.Clip(times), param{
		in:      inQuery,
		name:    "verdict",
		choices: outcome.Verdicts(),
		about:   "Filter by verdict",
	})

	for _, f := range [][2]string{
		{"agent", "Filter by agent or program"},
		{"person", "Only calls made by this person's agents"},
		{"effect", "Only calls with these effects, such as `delete`"},
		{"by", "Only calls approved by this person or agent"},
		{"tool", "Filter by tool"},
		{"rule", "Only calls that this rule decided, or would have decided in audit mode"},
		{"session", "Filter by session"},
		{"result", "Filter by result"},
		{"text", "Only calls that contain these words; `ord*` matches any word that starts with `ord`"},
	} {
		filters = append(filters, param{in: inQuery, name: f[0], about: f[1]})
	}

	page := append(slices.Clip(filters),
		number(beforeParam, "Only calls before the one with this number", numberMax),
		number(afterParam, "Only calls with a higher number, in the order they were recorded", numberMax),
		pageLimit())
	step := timeStep()
	return []route{
		get(auth.Reader, "/v1/calls", "List agent calls, most recent first", wire.CallPage{}, s.calls,
			page...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/agents", "List the agents that made matching calls, with counts", agentList{},
			s.callingAgents, filters...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/counts", "Count calls by time, agent, verdict, rule and label", callCounts{},
			s.callCounts, append(slices.Clip(times), step)...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/scores", "Get average measured FATE scores and reputation over time",
			scoreSeries{}, s.averageScores, append(slices.Clip(times), step)...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/models",
			"Summarize recent model responses by tier, backend and model, and list the latest audits", wire.Models{},
			s.models).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/{id}", "Get a call", wire.Call{}, s.call,
			id("Index of the call's entry, result or decision; name of its request; "+
				"or at least 6 digits of its call ID or proof digest")).
			or(http.StatusNotFound),
	}
}

func (s *Server) marketRoutes() []route {
	return []route{
		read(s, auth.Agent, "/v1/market", "Get credits, Gini coefficient, resources and prices",
			marketNow).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/market/holders", "List market owners, sorted by name", holders, after(),
			pageLimit()),
		read(s, auth.Agent, "/v1/market/holders/{id}", "Get an owner's credits and licenses", oneHolder,
			id("Owner name")).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/market/licenses", "List licenses in the order they were issued",
			licenses,
			number(fromParam, "Number of the first license", numberMax), pageLimit()),
		read(s, auth.Agent, "/v1/market/licenses/{id}", "Get a license", oneLicense,
			like(id("License number"), licensePattern, "a license number")).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/market/epochs", "List settlements, most recent first", epochs,
			number(beforeParam, "Only settlements before this number", numberMax), pageLimit()),
	}
}

func (s *Server) ruleRoutes() []route {
	adopt := post(auth.Operator, "/v1/federation/adoptions", "Adopt or approve the next federation document",
		wire.Adoption{}, outcome.Receipt{}, s.adopt)
	adopt.decides = true
	return []route{
		get(auth.Anonymous, "/v1/policy", "Get the policy_hash to sign; agents also get the active constitution",
			&wire.Policy{}, s.policy, consistency()),
		read(s, auth.Agent, "/v1/federation", "Get the active federation document", federation),
		ask(s, auth.Agent, "/v1/federation/status",
			"Get the proposed federation documents and the regions' progress toward adopting one",
			s.backend.FederationStatus),
		adopt,
		read(s, auth.Agent, "/v1/federation/adoptions/{id}",
			"Get a later version of the federation document with the signatures that activated it", adoption,
			like(id("Version number, starting at 2"), licensePattern, "a federation document version")).
			or(http.StatusNotFound),
		get(auth.Agent, "/v1/documents/{id}",
			"Get an active, past or proposed federation document in canonical form", map[string]any{},
			s.document, digestID("a federation document")).
			or(http.StatusNotFound),
	}
}

func (s *Server) ledgerRoutes() []route {
	return []route{
		read(s, auth.Agent, "/v1/certificates", "List the region's certificates, sorted by entry count", certificates,
			number(afterParam, "Only certificates that cover more than this many entries", math.MaxInt64),
			limit(wire.CertificatesMax, wire.CertificatesMax)),
		get(auth.Reader, "/v1/attachments", "List the region's attachments, sorted by entry",
			wire.EntryAttachments{}, s.entryTexts,
			number(fromParam, "Index of the first entry", numberMax), consistency()).
			or(http.StatusGone),
		s.countRoute(),
		{
			method: http.MethodPost,
			path:   "/v1/backups",
			role:   auth.Reader,
			about:  "Report an up-to-date backup for the metrics; only operators and the reader named `backup` may",
			gives:  inJSON(struct{}{}),
			handle: s.backedUp,
		},
		get(auth.Agent, "/checkpoint", "Get the latest certificate, as specified by c2sp.org/tlog-tiles", "",
			s.checkpoint).
			as(mediaNote).or(http.StatusNotFound),
		get(auth.Agent, "/tile/{path...}", "Get a tile of ledger hashes, as specified by c2sp.org/tlog-tiles", []byte{},
			s.hashTile,
			param{
				in:    inPath,
				name:  "path",
				about: "`<level>/<number>[.p/<width>]`, such as `0/x001/067`",
			}).
			as(mediaTile).or(http.StatusNotFound, http.StatusGone),
		get(auth.Reader, "/tile/entries/{path...}", "Get a tile of ledger entries, as specified by c2sp.org/tlog-tiles",
			[]byte{}, s.entryTile,
			param{
				in:    inPath,
				name:  "path",
				about: "`<number>[.p/<width>]`, such as `x001/067`",
			}).
			as(mediaTile).or(http.StatusNotFound, http.StatusGone),
	}
}

func (s *Server) nodeRoutes() []route {
	metrics := promhttp.HandlerFor(s.cfg.Registry, promhttp.HandlerOpts{
		Registry:            s.cfg.Registry,
		MaxRequestsInFlight: 4,
		Timeout:             requestTimeout,
		ErrorLog:            slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelError),
		ErrorHandling:       promhttp.ContinueOnError,
	})
	return []route{
		{
			method: http.MethodGet,
			path:   "/v1/events",
			role:   auth.Agent,
			about:  "Stream live events",
			serve:  s.events,
			errors: []int{http.StatusGone},
			gives: map[string]any{wire.MediaEvents: events{
				wire.EventReceipt:     wire.ReceiptEvent{},
				wire.EventCertificate: wire.CertificateEvent{},
				wire.EventLocal:       wire.LocalEvent{},
				wire.EventAlarm:       wire.AlarmEvent{},
				wire.EventRestored:    wire.Restored{},
			}},
			params: []param{
				number(fromParam, "Index of the first receipt; by default, the stream starts with the next new receipt",
					math.MaxInt64),
				{
					in:      inQuery,
					name:    kindsParam,
					choices: eventKinds(),
					several: true,
					about:   "Comma-separated event kinds; defaults to all",
				},
				{
					in:      inHeader,
					name:    lastEventID,
					pattern: eventIDPattern,
					must:    "an event ID",
					about:   "`id` of the last event received; overrides `from`",
				},
			},
		},
		ask(s, auth.Agent, "/v1/status", "Get this node's status and its view of the regions",
			s.backend.Status),
		ask(s, auth.Agent, "/v1/peers", "List this node's known peers", s.backend.Peers),
		get(auth.Agent, "/v1/network",
			"Get the regions and their latest certificates, this region's nodes, and rates and latencies for "+
				"the last hour",
			&wire.Network{},
			func(r *http.Request, a args) (*reply, error) {
				return s.work(r.Context(), func(context.Context) (*reply, error) {
					return jsonReply(s.backend.Network(a["only"] != ""), nil)
				})
			}, param{
				in:      inQuery,
				name:    "only",
				choices: []string{"samples"},
				about:   "Omit the entries of the region and node lists",
			}),
		read(s, auth.Agent, "/v1/evidence/{id}", "Get evidence that a region signed conflicting checkpoints",
			evidence, id("Region name")).
			or(http.StatusNotFound),
		ask(s, auth.Agent, "/v1/reachability",
			"Test connectivity in both directions between this node and the region's voters",
			s.backend.Reachability),
		s.purgeRoute(),
		get(auth.Anonymous, "/healthz", "Check that the process is alive", health{}, s.healthy),
		get(auth.Anonymous, "/readyz", "Check that this node is ready to serve requests", health{}, s.ready, param{
			in:      inQuery,
			name:    "as",
			choices: []string{"voter"},
			about:   "Also require the node to be a voter",
		}),
		{
			method:   http.MethodGet,
			path:     "/metrics",
			role:     auth.Agent,
			about:    "Get Prometheus metrics",
			gives:    map[string]any{"text/plain": ""},
			anyQuery: true,
			serve:    serveWith(metrics),
		},
		get(auth.Anonymous, "/openapi.json", "Get this OpenAPI description", map[string]any{}, s.openapi),
	}
}

func (s *Server) openapi(*http.Request, args) (*reply, error) {
	return &reply{status: http.StatusOK, media: wire.MediaJSON, body: []byte(wire.OpenAPI), applied: -1}, nil
}
