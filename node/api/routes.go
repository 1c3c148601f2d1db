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
	recordedParam    = "recorded_since"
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
	return like(id("Digest of "+of), digestPattern, "the digest of "+of+", 64 lower-case hexadecimal digits")
}

func proofID() param {
	return like(id("The proof: the digest of its envelope, its `envelope_id`, or the index of its entry"), proofPattern,
		"the digest of an envelope (64 lower-case hexadecimal digits), its envelope_id (a UUID), or an index")
}

func after() param {
	return param{in: inQuery, name: afterParam, about: "List the items after this one: `next` of the previous page"}
}

func number(name, about string, high int64) param {
	return param{in: inQuery, name: name, about: about, high: high}
}

func limit(most, otherwise int64) param {
	return param{
		in:        inQuery,
		name:      limitParam,
		about:     "Most items on a page",
		low:       1,
		high:      most,
		otherwise: strconv.FormatInt(otherwise, 10),
	}
}

func pageLimit() param { return limit(wire.PageItemsMax, wire.PageItemsDefault) }

func timeStep() param {
	return param{in: inQuery, name: stepParam, otherwise: "1h", about: "Length of a time step: a multiple of `5m`"}
}

func consistency() param {
	return param{
		in:        inQuery,
		name:      consistencyParam,
		choices:   []string{string(Linearizable), string(Stale)},
		otherwise: string(Linearizable),
		about: "`linearizable` includes everything that was acknowledged before the request; " +
			"`stale` reads what this node has, and needs no leader",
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
			about: "Wait until the proof has this finality, or until `timeout` has passed. " +
				"With `root`, a bundle leads to the root of the tree",
		},
		{
			in:      inQuery,
			name:    timeoutParam,
			longest: wire.WaitMax,
			about:   "How long to wait, such as `10s`; only with `wait`",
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
		{"What agents did", s.activityRoutes()},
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
	submit := post(auth.Anonymous, "/v1/proofs", "Submit a proof, or up to 512 proofs, one a line",
		oneOf{form("envelope"), form("submission")}, outcome.Receipt{}, s.submit)
	submit.takes[wire.MediaNDJSON] = submit.takes[wire.MediaJSON]
	submit.gives[wire.MediaJSON] = oneOf{outcome.Receipt{}, form("packed")}
	submit.gives[wire.MediaNDJSON] = oneOf{outcome.Receipt{}, form("packed"), wire.Problem{}}
	submit.params = []param{{
		in:    inHeader,
		name:  wire.HeaderPrefer,
		about: "with `" + wire.PreferPacked + "`, the receipt of an accepted step may be a packed string",
	}}

	submit.decides = true
	return []route{
		submit,
		get(auth.Agent, "/v1/proofs/{id}", "Get the receipt of a proof on record", outcome.Receipt{}, s.receipt,
			waiting(proofID())...).
			or(http.StatusNotFound, http.StatusGone, http.StatusConflict),
		read(s, auth.Agent, "/v1/proofs/{id}/inclusion", "Get the Merkle proof that a proof's entry is in the ledger",
			inclusion, proofID()).
			or(http.StatusNotFound, http.StatusGone),
		get(auth.Agent, "/v1/proofs/{id}/bundle", "Get a bundle, to check a proof's entry offline", form("bundle"),
			s.bundle, waiting(proofID())...).
			or(http.StatusNotFound, http.StatusGone, http.StatusConflict).showing(),
		get(auth.Agent, "/v1/proofs/{id}/texts", "Get the texts that the region keeps beside a proof", form("texts"),
			s.texts, proofID(), consistency()).
			or(http.StatusNotFound, http.StatusGone).showing(),
	}
}

func (s *Server) sessionRoutes() []route {
	session := id("Id of the session")
	agent := id("Id of the agent")
	filter := func(name, about string) param { return param{in: inQuery, name: name, about: about} }
	return []route{
		read(s, auth.Agent, "/v1/sessions", "List the sessions, sorted by id", sessions, after(), pageLimit()),
		read(s, auth.Agent, "/v1/sessions/{id}", "Get the current state of a session", oneSession,
			session).
			or(http.StatusNotFound),
		get(auth.Agent, "/v1/sessions/{id}/history", "List the steps of a session, oldest first", wire.History{},
			s.history,
			session, number(fromParam, "Number of the first step", numberMax), pageLimit(),
			consistency()).
			or(http.StatusNotFound).showing(),
		get(auth.Agent, "/v1/sessions/{id}/trace",
			"Get a session's belief and tokens over time, and the lanes of its graph", wire.Trace{}, s.trace,
			session,
			number(beforeParam, "Index of the entry at which a page of the graph begins",
				numberMax)).
			or(http.StatusGone, http.StatusNotFound).showing(),
		get(auth.Agent, "/v1/sessions/{id}/bundle", "Get a bundle of a session's current state, to check it offline",
			form("bundle"), s.sessionBundle, waiting(session)...).
			or(http.StatusGone, http.StatusNotFound, http.StatusConflict).showing(),
		read(s, auth.Agent, "/v1/agents", "List the registered agents, sorted by id", agents, after(), pageLimit()),
		read(s, auth.Agent, "/v1/agents/{id}", "Get an agent's registration, outcomes and limits", oneAgent,
			agent).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/agents/{id}/approvals", "List the approvals of an agent's calls, oldest first",
			approvalsOfAgent, agent),
		s.spendingRoute(),
		get(auth.Agent, "/v1/patterns",
			"List the patterns that this node keeps, first those that most children report", wire.Patterns{},
			s.patterns,
			filter("region", "Only patterns of this region"), filter("agent", "Only patterns of this agent"),
			filter("name", "Only patterns of this name"),
			number(fromParam, "Number of patterns to skip", patternsFromMax), pageLimit()),
		get(auth.Agent, "/v1/patterns/{id}", "Get a pattern with its signed envelope", wire.PatternRecord{},
			s.pattern, digestID("the envelope that elevated a pattern")).
			or(http.StatusNotFound),
	}
}

func (s *Server) activityRoutes() []route {
	times := []param{
		{in: inQuery, name: sinceParam, date: true, about: "Only calls that ran from this time on"},
		{in: inQuery, name: untilParam, date: true, about: "Only calls that ran before this time"},
	}
	filters := append(slices.Clip(times), param{
		in:      inQuery,
		name:    "decision",
		choices: wire.CallDecisions(),
		about:   "Only calls with this decision",
	},
		param{
			in:    inQuery,
			name:  recordedParam,
			date:  true,
			about: "Only calls that were recorded from this time on, whenever they ran",
		})

	for _, f := range [][2]string{
		{"agent", "Only calls of this agent or program"},
		{"person", "Only calls of this person's agents"},
		{"effect", "Only calls with these effects, such as `delete`"},
		{"by", "Only calls that this person or agent approved"},
		{"tool", "Only calls of this tool"},
		{"rule", "Only calls that this rule decided, or would have decided on trial"},
		{"session", "Only calls in this session"},
		{"result", "Only calls with this result"},
		{"text", "Only calls with these words; `ord*` matches all words that begin with `ord`"},
	} {
		filters = append(filters, param{in: inQuery, name: f[0], about: f[1]})
	}

	page := append(slices.Clip(filters),
		number(beforeParam, "Only calls that ran before the one with this number", numberMax),
		number(afterParam, "Only calls with a greater number, in the order in which they were recorded", numberMax),
		pageLimit())
	step := timeStep()
	return []route{
		get(auth.Reader, "/v1/activity", "List calls of agents, newest first", wire.Activity{}, s.calls,
			page...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/activity/agents", "List the agents that made such calls, with counts", agentList{},
			s.callingAgents, filters...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/activity/counts", "Count calls by time, agent, decision, rule and label", callCounts{},
			s.callCounts, append(slices.Clip(times), step)...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/activity/scores", "Average the measured FATE scores and the reputation by time",
			scoreSeries{}, s.averageScores, append(slices.Clip(times), step)...).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/activity/models",
			"Sum up the newest answers of models by tier, backend and model, and list the newest audits", wire.Models{},
			s.models).
			or(http.StatusNotFound),
		get(auth.Reader, "/v1/activity/{id}", "Get a call", wire.Call{}, s.call,
			id("Index of any entry of the call, or 6 or more digits of its approval's id or of its proof's digest")).
			or(http.StatusNotFound),
	}
}

func (s *Server) marketRoutes() []route {
	return []route{
		read(s, auth.Agent, "/v1/market", "Get credits, Gini coefficient, resources and prices",
			marketNow).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/market/holders", "List the owners in the market, sorted by name", holders, after(),
			pageLimit()),
		read(s, auth.Agent, "/v1/market/holders/{id}", "Get the credits and licenses of an owner", oneHolder,
			id("The owner")).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/market/licenses", "List the licenses, in the order in which they were issued",
			licenses,
			number(fromParam, "Number of the first license", numberMax), pageLimit()),
		read(s, auth.Agent, "/v1/market/licenses/{id}", "Get a license", oneLicense,
			like(id("Number of the license"), licensePattern, "the number of a license")).
			or(http.StatusNotFound),
		read(s, auth.Agent, "/v1/market/epochs", "List the settlements, newest first", epochs,
			number(beforeParam, "Only settlements before this number", numberMax), pageLimit()),
	}
}

func (s *Server) ruleRoutes() []route {
	adopt := post(auth.Operator, "/v1/federation/adoptions", "Adopt or approve the next federation document",
		wire.Adoption{}, outcome.Receipt{}, s.adopt)
	adopt.decides = true
	return []route{
		read(s, auth.Anonymous, "/v1/policy", "Get the constitution in force, and the policy_hash to sign", policy),
		read(s, auth.Agent, "/v1/federation", "Get the federation document in force", federation),
		ask(s, auth.Agent, "/v1/federation/status",
			"Get the proposed federation documents, and the progress of the regions in choosing one",
			s.backend.FederationStatus),
		adopt,
		read(s, auth.Agent, "/v1/federation/adoptions/{id}",
			"Get a later version of the federation document, with the signatures that put it in force", adoption,
			like(id("The version, from 2"), licensePattern, "the version of a federation document")).
			or(http.StatusNotFound),
		get(auth.Agent, "/v1/documents/{id}",
			"Get a federation document that is or was in force, or is proposed, in canonical form", map[string]any{},
			s.document, digestID("a federation document")).
			or(http.StatusNotFound),
	}
}

func (s *Server) ledgerRoutes() []route {
	return []route{
		read(s, auth.Agent, "/v1/certificates", "List the region's certificates, by number of entries", certificates,
			number(afterParam, "Only certificates that cover more entries than this", math.MaxInt64),
			limit(wire.CertificatesMax, wire.CertificatesMax)),
		get(auth.Reader, "/v1/texts", "List the texts that the region keeps beside its entries, by entry",
			wire.EntryAttachments{}, s.entryTexts,
			number(fromParam, "Index of the first entry", numberMax), consistency()).
			or(http.StatusGone),
		s.countRoute(),
		{
			method: http.MethodPost,
			path:   "/v1/backups",
			role:   auth.Reader,
			about:  "Report that a backup is up to date, for the metrics",
			gives:  inJSON(struct{}{}),
			handle: s.backedUp,
		},
		get(auth.Agent, "/checkpoint", "Get the newest certificate, as c2sp.org/tlog-tiles describes it", "",
			s.checkpoint).
			as(mediaNote).or(http.StatusNotFound),
		get(auth.Agent, "/tile/{path...}", "Get hashes of the ledger, as c2sp.org/tlog-tiles describes it", []byte{},
			s.hashTile,
			param{
				in:    inPath,
				name:  "path",
				about: "`<level>/<number>[.p/<width>]`, such as `0/x001/067`",
			}).
			as(mediaTile).or(http.StatusNotFound, http.StatusGone),
		get(auth.Reader, "/tile/entries/{path...}", "Get entries of the ledger, as c2sp.org/tlog-tiles describes it",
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
			about:  "Follow events as they happen",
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
				number(fromParam, "Index of the first receipt; without it, the stream begins with the next one",
					math.MaxInt64),
				{
					in:      inQuery,
					name:    kindsParam,
					choices: eventKinds(),
					several: true,
					about:   "Kinds of events, separated by commas; all by default",
				},
				{
					in:      inHeader,
					name:    lastEventID,
					pattern: eventIDPattern,
					must:    "the id of an event",
					about:   "`id` of the last event that was received; it overrides `from`",
				},
			},
		},
		ask(s, auth.Agent, "/v1/status", "Get the state of this node, and what it knows about the regions",
			s.backend.Status),
		ask(s, auth.Agent, "/v1/peers", "List the nodes that this node knows", s.backend.Peers),
		get(auth.Agent, "/v1/network",
			"Get the regions with their newest certificates, the nodes of this region, and rates and latencies of "+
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
				about:   "Leave the lists of regions and nodes empty",
			}),
		read(s, auth.Agent, "/v1/evidence/{id}", "Get the evidence that a region signed contradicting checkpoints",
			evidence, id("Name of the region")).
			or(http.StatusNotFound),
		ask(s, auth.Agent, "/v1/reachability",
			"Test which voters of the region this node can connect to, and which can connect to it",
			s.backend.Reachability),
		s.purgeRoute(),
		get(auth.Anonymous, "/healthz", "Check that the process answers", health{}, s.healthy),
		get(auth.Anonymous, "/readyz", "Check that this node can serve", health{}, s.ready, param{
			in:      inQuery,
			name:    "as",
			choices: []string{"voter"},
			about:   "Also require that the node votes",
		}),
		{
			method:   http.MethodGet,
			path:     "/metrics",
			role:     auth.Agent,
			about:    "Get metrics for Prometheus",
			gives:    map[string]any{"text/plain": ""},
			anyQuery: true,
			serve:    serveWith(metrics),
		},
		get(auth.Anonymous, "/openapi.json", "Get this description", map[string]any{}, s.openapi),
	}
}

func (s *Server) openapi(*http.Request, args) (*reply, error) {
	return &reply{status: http.StatusOK, media: wire.MediaJSON, body: []byte(wire.OpenAPI), applied: -1}, nil
}
