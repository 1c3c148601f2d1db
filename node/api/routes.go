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
	decimalPattern = regexp.MustCompile(`^(0|[1-9][0-9]{0,17})$`)
)

// pathID returns the {id} parameter of a path.
func pathID(about string) param { return param{in: inPath, name: idParam, description: about} }

// withPattern restricts a parameter to values that match a pattern. expected describes them in error messages.
func withPattern(p param, pattern *regexp.Regexp, expected string) param {
	p.pattern = pattern
	p.expected = expected
	return p
}

// digestID returns an {id} parameter that must be the digest of something.
func digestID(of string) param {
	return withPattern(pathID("Digest of "+of), digestPattern, "the digest of "+of+" (64 lowercase hex digits)")
}

func proofID() param {
	return withPattern(pathID("The proof's envelope digest, `envelope_id`, or entry index"), proofPattern,
		"an envelope digest (64 lowercase hex digits), an envelope_id (UUID), or an entry index")
}

func afterCursor() param {
	return param{
		in:          inQuery,
		name:        afterParam,
		description: "Pagination cursor: the `next` value from the previous page",
	}
}

// numberParam returns a query parameter for an integer from 0 to high.
func numberParam(name, about string, high int64) param {
	return param{in: inQuery, name: name, description: about, high: high}
}

// limitUpTo returns the query parameter for the page size.
func limitUpTo(itemsMax, defaultValue int64) param {
	return param{
		in:           inQuery,
		name:         limitParam,
		description:  "Maximum number of items per page",
		low:          1,
		high:         itemsMax,
		defaultValue: strconv.FormatInt(defaultValue, 10),
	}
}

func pageLimit() param { return limitUpTo(wire.PageItemsMax, wire.PageItemsDefault) }

func timeStep() param {
	const about = "Length of each time bucket, as a multiple of `5m`"
	return param{in: inQuery, name: stepParam, defaultValue: "1h", description: about}
}

func consistency() param {
	return param{
		in:           inQuery,
		name:         consistencyParam,
		choices:      []string{string(Linearizable), string(Stale)},
		defaultValue: string(Linearizable),
		description: "`linearizable` includes everything that was acknowledged before the request; " +
			"`stale` reads this node's local state and does not require a leader",
	}
}

// withWaitParams returns first, followed by the parameters of a long poll; see [Server.longPoll].
func withWaitParams(first param) []param {
	return []param{
		first, consistency(),
		{
			in:      inQuery,
			name:    waitParam,
			choices: []string{outcome.FinalityCommitted, outcome.FinalityAttested, wire.FinalityRoot},
			description: "Wait until the proof reaches this finality or `timeout` expires. " +
				"With `root`, the bundle extends to the root of the tree",
		},
		{
			in:          inQuery,
			name:        timeoutParam,
			durationMax: wire.WaitMax,
			description: "How long to wait, such as `10s`; requires `wait`",
		},
	}
}

// section is a group of routes under one heading in the API reference.
type section struct {
	name   string
	routes []route
}

// sections returns all routes of the API, grouped as in the API reference.
func (s *Server) sections() []section {
	all := []section{
		{"Proofs", s.proofRoutes()},
		{"Sessions and agents", s.sessionRoutes()},
		{"Approvals", s.approvalRoutes()},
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
	submit.requestTypes[wire.MediaNDJSON] = submit.requestTypes[wire.MediaJSON]
	submit.responseTypes[wire.MediaJSON] = oneOf{outcome.Receipt{}, form("packed")}
	submit.responseTypes[wire.MediaNDJSON] = oneOf{outcome.Receipt{}, form("packed"), wire.Problem{}}
	submit.params = []param{{
		in:   inHeader,
		name: wire.HeaderPrefer,
		description: "with `" + wire.PreferPacked + "`, the receipt of an accepted step may be a packed string; " +
			"with `" + wire.PreferIndependent + "`, each line of a batch is decided by itself, " +
			"and answered with a line [INDEX,RETRY_AFTER,RESULT]",
	}, {
		in:          inQuery,
		name:        waitParam,
		choices:     []string{outcome.FinalityCommitted, outcome.FinalityAttested},
		description: "With `attested`, wait up to 5 s for a certificate. Check the `finality` of each receipt",
	}}

	submit.returnsReceipt = true
	return []route{
		submit,
		get(auth.Agent, "/v1/proofs/{id}", "Get the receipt of a recorded proof", outcome.Receipt{}, s.getReceipt,
			withWaitParams(proofID())...).
			withErrors(http.StatusNotFound, http.StatusGone, http.StatusConflict),
		viewRoute(s, auth.Agent, "/v1/proofs/{id}/inclusion",
			"Get the Merkle inclusion proof for a proof's ledger entry", getInclusion, proofID()).
			withErrors(http.StatusNotFound, http.StatusGone),
		get(auth.Agent, "/v1/proofs/{id}/bundle", "Get a bundle to verify a proof's ledger entry offline",
			form("bundle"),
			s.getBundle, withWaitParams(proofID())...).
			withErrors(http.StatusNotFound, http.StatusGone, http.StatusConflict).showingEntries(),
		get(auth.Agent, "/v1/proofs/{id}/attachments", "Get a proof's attachments", form("attachments"),
			s.getProofAttachments, proofID(), consistency()).
			withErrors(http.StatusNotFound, http.StatusGone).showingEntries(),
	}
}

func (s *Server) sessionRoutes() []route {
	session := pathID("Session ID")
	agent := pathID("Agent ID")
	filter := func(name, about string) param { return param{in: inQuery, name: name, description: about} }
	return []route{
		viewRoute(s, auth.Agent, "/v1/sessions", "List sessions, sorted by ID", listSessions,
			afterCursor(), pageLimit()),
		viewRoute(s, auth.Agent, "/v1/sessions/{id}", "Get the current state of a session", getSession,
			session).
			withErrors(http.StatusNotFound),
		get(auth.Agent, "/v1/sessions/{id}/history", "List the steps of a session, oldest first", wire.History{},
			s.getSessionHistory,
			session, numberParam(fromParam, "Number of the first step", numberMax), pageLimit(),
			consistency()).
			withErrors(http.StatusNotFound).showingEntries(),
		get(auth.Agent, "/v1/sessions/{id}/trace",
			"Get a session's belief and token usage over time, and its graph lanes", wire.Trace{}, s.getSessionTrace,
			session,
			numberParam(beforeParam, "Entry index at which the graph page starts",
				numberMax)).
			withErrors(http.StatusGone, http.StatusNotFound).showingEntries(),
		get(auth.Agent, "/v1/sessions/{id}/bundle", "Get a bundle to verify a session's current state offline",
			form("bundle"), s.getSessionBundle, withWaitParams(session)...).
			withErrors(http.StatusGone, http.StatusNotFound, http.StatusConflict).showingEntries(),
		viewRoute(s, auth.Agent, "/v1/agents", "List registered agents, sorted by ID", listAgents,
			afterCursor(), pageLimit()),
		viewRoute(s, auth.Agent, "/v1/agents/{id}", "Get an agent's registration, outcomes and limits", getAgent,
			agent).
			withErrors(http.StatusNotFound),
		viewRoute(s, auth.Agent, "/v1/agents/{id}/approvals", "List the approvals of an agent's calls, oldest first",
			listAgentApprovals, agent),
		viewRoute(s, auth.Reader, "/v1/agents/{id}/limits", "List what an agent has used of the limits of the rules",
			listAgentLimits, agent).
			withErrors(http.StatusNotFound),
		s.spendingRoute(),
		get(auth.Agent, "/v1/patterns",
			"List the patterns stored on this node, sorted by the number of children that report them", wire.Patterns{},
			s.listPatterns,
			filter("region", "Filter by region"), filter("agent", "Filter by agent"),
			filter("name", "Filter by name"),
			numberParam(fromParam, "Number of patterns to skip", patternsFromMax), pageLimit()),
		get(auth.Agent, "/v1/patterns/{id}", "Get a pattern with its signed envelope", wire.PatternRecord{},
			s.getPattern, digestID("the envelope that elevated a pattern")).
			withErrors(http.StatusNotFound),
	}
}

func (s *Server) callRoutes() []route {
	times := []param{
		{in: inQuery, name: sinceParam, isTime: true, description: "Only calls recorded at or after this time"},
		{in: inQuery, name: untilParam, isTime: true, description: "Only calls recorded before this time"},
	}
	filters := append(slices.Clip(times), param{
		in:          inQuery,
		name:        "verdict",
		choices:     outcome.Verdicts(),
		isList:      true,
		description: "Only calls with one of these comma-separated verdicts",
	})

	for _, f := range [][2]string{
		{"agent", "Filter by agent or program"},
		{"person", "Only calls made by this person's agents"},
		{"effect", "Only calls with these effects, such as `delete`"},
		{"by", "Only calls approved by this person or agent"},
		{"tool", "Filter by tool"},
		{"rule", "Only calls that this rule decided, or would have decided in audit mode"},
		{"session", "Filter by session"},
		{"ledger_session", "Filter by ledger session only, which is faster than `session`"},
		{"result", "Filter by result"},
		{"text", "Only calls that contain these words; `ord*` matches any word that starts with `ord`"},
	} {
		filters = append(filters, param{in: inQuery, name: f[0], description: f[1]})
	}

	filters = append(filters, param{
		in: inQuery, name: "partial", choices: []string{"true", "false"},
		description: "With `text`: also the calls that contain it only as a part of a word, or in a result",
	})

	page := append(slices.Clip(filters),
		numberParam(beforeParam, "Only calls before the one with this number", numberMax),
		numberParam(afterParam, "Only calls with a higher number, in the order they were recorded", numberMax),
		param{
			in: inQuery, name: "order", choices: []string{"time"},
			description: "With `after`: the calls after that one in time, oldest first",
		},
		pageLimit())
	step := timeStep()
	group := param{in: inQuery, name: "group", choices: []string{"verdict"}, description: "Count by verdict only"}
	return []route{
		get(auth.Reader, "/v1/calls", "List agent calls, most recent first", wire.CallPage{}, s.listCalls,
			page...).
			withErrors(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/agents", "List the agents that made matching calls, with counts",
			wire.CallingAgents{}, s.listCallingAgents, filters...).
			withErrors(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/counts", "Count calls by time, agent, verdict, rule and label", callCounts{},
			s.countCalls, append(slices.Clip(times), step, group)...).
			withErrors(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/scores", "Get average measured FATE scores and reputation over time",
			scoreSeries{}, s.getAverageScores, append(slices.Clip(times), step)...).
			withErrors(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/models",
			"Summarize recent model responses by tier, backend and model, and list the latest audits", wire.Models{},
			s.getModelUse).
			withErrors(http.StatusNotFound),
		get(auth.Reader, "/v1/calls/{id}", "Get a call", wire.Call{}, s.getCall,
			pathID("Index of the call's entry, result or decision; name of its request; "+
				"or at least 6 digits of its call ID or proof digest")).
			withErrors(http.StatusNotFound),
	}
}

func (s *Server) marketRoutes() []route {
	return []route{
		viewRoute(s, auth.Agent, "/v1/market", "Get credits, Gini coefficient, resources and prices",
			getMarket).
			withErrors(http.StatusNotFound),
		viewRoute(s, auth.Agent, "/v1/market/holders", "List market owners, sorted by name", listHolders, afterCursor(),
			pageLimit()),
		viewRoute(s, auth.Agent, "/v1/market/holders/{id}", "Get an owner's credits, licenses and units", getHolder,
			pathID("Owner name")).
			withErrors(http.StatusNotFound),
		viewRoute(s, auth.Agent, "/v1/market/licenses", "List licenses in the order they were issued",
			listLicenses,
			numberParam(fromParam, "Number of the first license", numberMax), pageLimit()),
		viewRoute(s, auth.Agent, "/v1/market/licenses/{id}", "Get a license", getLicense,
			withPattern(pathID("License number"), decimalPattern, "a license number")).
			withErrors(http.StatusNotFound),
		viewRoute(s, auth.Agent, "/v1/market/epochs", "List settlements, most recent first", listEpochs,
			numberParam(beforeParam, "Only settlements before this number", numberMax), pageLimit()),
	}
}

func (s *Server) ruleRoutes() []route {
	adopt := post(auth.Operator, "/v1/federation/adoptions", "Adopt or approve the next federation document",
		wire.Adoption{}, outcome.Receipt{}, s.submitAdoption)
	adopt.returnsReceipt = true
	return []route{
		get(auth.Anonymous, "/v1/policy", "Get the policy_hash to sign; agents also get the active constitution",
			&wire.Policy{}, s.getPolicy, consistency(), param{
				in:          inHeader,
				name:        wire.HeaderPrefer,
				description: "with `" + wire.PreferMinimal + "`, only the hashes",
			}),
		viewRoute(s, auth.Agent, "/v1/federation", "Get the active federation document", getFederation),
		localRoute(s, auth.Agent, "/v1/federation/status",
			"Get the proposed federation documents and the regions' progress toward adopting one",
			s.backend.FederationStatus),
		adopt,
		viewRoute(s, auth.Agent, "/v1/federation/adoptions/{id}",
			"Get a later version of the federation document with the signatures that activated it", getAdoption,
			withPattern(pathID("Version number, starting at 2"), decimalPattern, "a federation document version")).
			withErrors(http.StatusNotFound),
		get(auth.Agent, "/v1/documents/{id}",
			"Get an active, past or proposed federation document in canonical form", map[string]any{},
			s.getDocument, digestID("a federation document")).
			withErrors(http.StatusNotFound),
	}
}

func (s *Server) ledgerRoutes() []route {
	return []route{
		viewRoute(s, auth.Agent, "/v1/certificates", "List the region's certificates, sorted by entry count",
			listCertificates,
			numberParam(afterParam, "Only certificates that cover more than this many entries", math.MaxInt64),
			limitUpTo(wire.CertificatesMax, wire.CertificatesMax)),
		get(auth.Reader, "/v1/attachments", "List the region's attachments, sorted by entry",
			wire.EntryAttachments{}, s.listAttachments,
			numberParam(fromParam, "Index of the first entry", numberMax), consistency()).
			withErrors(http.StatusGone),
		s.countAttachmentsRoute(),
		get(auth.Reader, "/v1/attachments/entries",
			"List the entries whose attachments on this voter name a conversation",
			wire.ConversationEntries{}, s.listConversationEntries,
			param{in: inQuery, name: "conversation", description: "Name of the conversation"}, consistency()).
			withErrors(http.StatusNotFound),
		viewRoute(s, auth.Agent, "/v1/erasures", "List the signed erasures, which machines apply to their local logs",
			s.listErasures, numberParam(fromParam, "Index of the first entry", numberMax)),
		{
			method:        http.MethodPost,
			path:          "/v1/backups",
			role:          auth.Reader,
			summary:       "Report an up-to-date backup for the metrics; only operators and the reader named `backup` may",
			responseTypes: inJSON(struct{}{}),
			handle:        s.reportBackup,
		},
		{
			method:  http.MethodPost,
			path:    "/v1/audits/{source}/{result}",
			role:    auth.Reader,
			summary: "Report an audit for the metrics; only operators and the reader named `backup` may",
			params: []param{
				{in: inPath, name: "source", choices: []string{wire.AuditOfNode, wire.AuditOfBackup}},
				{in: inPath, name: "result", choices: []string{wire.AuditPassed, wire.AuditFailed}},
			},
			responseTypes: inJSON(struct{}{}),
			handle:        s.reportAudit,
		},
		{
			method:  http.MethodPost,
			path:    "/v1/disk-checks/{id}",
			role:    auth.Reader,
			summary: "Verify this node's state and snapshots; only operators and the reader named `backup` may",
			params: []param{withPattern(pathID("A new name for each check. Repeat the request until `done` is true"),
				requestIDPattern, "up to 64 letters and digits")},
			responseTypes: inJSON(wire.DiskCheck{}),
			handle:        s.checkDisk,
		},
		get(auth.Agent, "/checkpoint", "Get the latest certificate, as specified by c2sp.org/tlog-tiles", "",
			s.getCheckpoint).
			withMediaType(mediaNote).withErrors(http.StatusNotFound),
		get(auth.Agent, "/tile/{path...}", "Get a tile of ledger hashes, as specified by c2sp.org/tlog-tiles", []byte{},
			s.getHashTile,
			param{
				in:          inPath,
				name:        "path",
				description: "`<level>/<number>[.p/<width>]`, such as `0/x001/067`",
			}).
			withMediaType(mediaTile).withErrors(http.StatusNotFound, http.StatusGone),
		get(auth.Reader, "/tile/entries/{path...}", "Get a tile of ledger entries, as specified by c2sp.org/tlog-tiles",
			[]byte{}, s.getEntryTile,
			param{
				in:          inPath,
				name:        "path",
				description: "`<number>[.p/<width>]`, such as `x001/067`",
			}).
			withMediaType(mediaTile).withErrors(http.StatusNotFound, http.StatusGone),
	}
}

func (s *Server) nodeRoutes() []route {
	metrics := promhttp.HandlerFor(s.cfg.Metrics, promhttp.HandlerOpts{
		Registry:            s.cfg.Registry,
		MaxRequestsInFlight: 4,
		Timeout:             requestTimeout,
		ErrorLog:            slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelError),
		ErrorHandling:       promhttp.ContinueOnError,
	})
	return []route{
		{
			method:  http.MethodGet,
			path:    "/v1/events",
			role:    auth.Agent,
			summary: "Stream live events",
			serve:   s.streamEvents,
			errors:  []int{http.StatusGone},
			responseTypes: map[string]any{wire.MediaEvents: eventTypes{
				wire.EventReceipt:     wire.ReceiptEvent{},
				wire.EventCertificate: wire.CertificateEvent{},
				wire.EventLocal:       wire.LocalEvent{},
				wire.EventAlarm:       wire.AlarmEvent{},
				wire.EventRestored:    wire.Restored{},
			}},
			params: []param{
				numberParam(fromParam,
					"Index of the first receipt; by default, the stream starts with the next new receipt",
					math.MaxInt64),
				{
					in:          inQuery,
					name:        kindsParam,
					choices:     eventKinds(),
					isList:      true,
					description: "Comma-separated event kinds; defaults to all",
				},
				{
					in:          inHeader,
					name:        lastEventID,
					pattern:     eventIDPattern,
					expected:    "an event ID",
					description: "`id` of the last event received; overrides `from`",
				},
			},
		},
		localRoute(s, auth.Agent, "/v1/status", "Get this node's status and its view of the regions",
			s.backend.Status),
		localRoute(s, auth.Agent, "/v1/peers", "List this node's known peers", s.backend.Peers),
		get(auth.Agent, "/v1/network",
			"Get the regions and their latest certificates, this region's nodes, and rates and latencies for "+
				"the last hour",
			&wire.Network{},
			func(r *http.Request, a args) (*reply, error) {
				return s.runInSlot(r.Context(), func(context.Context) (*reply, error) {
					return jsonReply(s.backend.Network(a["only"] != ""), nil)
				})
			}, param{
				in:          inQuery,
				name:        "only",
				choices:     []string{"samples"},
				description: "Omit the entries of the region and node lists",
			}),
		viewRoute(s, auth.Agent, "/v1/evidence/{id}", "Get evidence that a region signed conflicting checkpoints",
			getEvidence, pathID("Region name")).
			withErrors(http.StatusNotFound),
		localRoute(s, auth.Agent, "/v1/reachability",
			"Test connectivity in both directions between this node and the region's voters",
			s.backend.Reachability),
		s.purgeRoute(),
		get(auth.Anonymous, "/healthz", "Check that the process is alive", health{}, s.checkHealth),
		get(auth.Anonymous, "/readyz", "Check that this node is ready to serve requests", health{}, s.checkReadiness,
			param{
				in:          inQuery,
				name:        "as",
				choices:     []string{"voter"},
				description: "Also require the node to be a voter",
			}),
		{
			method:         http.MethodGet,
			path:           metricsPath,
			role:           auth.Agent,
			summary:        "Get Prometheus metrics",
			responseTypes:  map[string]any{"text/plain": ""},
			parsesOwnQuery: true,
			serve:          serveWith(metrics),
		},
		get(auth.Anonymous, "/openapi.json", "Get this OpenAPI description", map[string]any{}, s.getOpenAPI),
	}
}

func (s *Server) getOpenAPI(*http.Request, args) (*reply, error) {
	return &reply{status: http.StatusOK, media: wire.MediaJSON, body: []byte(wire.OpenAPI), applied: -1}, nil
}
