package main

import (
	"fmt"

	"github.com/grafana/grafana-foundation-sdk/go/units"
)

// board is a dashboard. Its name is also the name of its file.
type board struct {
	name, title, about string
	panels             []panel
}

// panel answers one question of an operator.
type panel struct {
	title    string
	question string // and what to do about the answer
	unit     string
	now      bool // shows the current values as numbers instead of a graph
	score    bool // the values lie between 0 and 1, and the axis shows only the part that they use
	queries  []query
	limits   []limit
}

type query struct{ expr, legend string }

// limit is the color of values from a number upward. Values below the first limit are green, or red if high values are
// good.
type limit struct {
	from  float64
	color string
}

func above(value float64) []limit { return []limit{{value, "red"}} }

// below marks values that are too low.
func below(value float64) []limit { return []limit{{value, "green"}} }

// average returns the mean of a histogram, by a label.
func average(metric, by string) string {
	return fmt.Sprintf(`sum by (%[2]s) (rate(%[1]s_sum{region=~"$region"}[$__rate_interval]))
  / sum by (%[2]s) (rate(%[1]s_count{region=~"$region"}[$__rate_interval]))`, metric, by)
}

// gossipLatency has a fixed window, because a leader sends a message only every 30 s.
func gossipLatency(quantile, from string) string {
	return `histogram_quantile(` + quantile + `, sum by (region, le) ` +
		`(rate(bizra_gossip_latency_seconds_bucket{region=~"$region", from="` + from + `"}[5m])))`
}

func boards() []board { return []board{systemHealth(), governance(), economics(), performance()} }

func systemHealth() board {
	return board{
		name:  "system-health",
		title: "bizra: System health",
		about: "Does every region work, and which node needs attention?",
		panels: []panel{
			{
				title:    "Leaders",
				question: "Does each region have a leader? Without one, it takes no proofs.",
				unit:     units.Short,
				now:      true,
				limits:   below(1),
				queries:  []query{{`sum by (region) (bizra_raft_leading{region=~"$region"})`, "{{region}}"}},
			},
			{
				title:    "Nodes that cannot serve",
				question: "How many nodes are down, or wait for others?",
				unit:     units.Short,
				now:      true,
				limits:   above(1),
				queries: []query{
					{
						`count(up{job="bizra", region=~"$region"} == 0 or bizra_node_ready{region=~"$region"} == 0) or vector(0)`,
						"nodes",
					},
				},
			},
			{
				title:    "Availability",
				question: "Which share of the proofs got a decision, accepted or denied? An alert fires below 99 %.",
				unit:     units.PercentUnit,
				now:      true,
				limits:   below(0.99),
				queries: []query{
					{`sum by (region) (rate(bizra_http_proofs_total{region=~"$region", code!="UNDECIDED"}[$__range]))
  / sum by (region) (rate(bizra_http_proofs_total{region=~"$region"}[$__range]))`, "{{region}}"},
				},
			},
			{
				title:    "Alerts",
				question: "How many alerts fire now? Each has a link to the steps that end it.",
				unit:     units.Short,
				now:      true,
				limits:   above(1),
				queries: []query{
					{
						`count(ALERTS{alertname=~"Bizra.*", alertstate="firing", region=~"$region"}) or vector(0)`,
						"alerts",
					},
				},
			},
			{
				title: "Consensus rounds",
				question: "How often does a region agree? A Raft round commits a batch of proofs; " +
					"a round between regions attests a checkpoint. Both rest while agents are idle.",
				unit: units.OpsPerSecond,
				queries: []query{
					{
						`sum by (region) (rate(bizra_raft_commit_seconds_count{region=~"$region"}[$__rate_interval]))`,
						"{{region}} Raft",
					},
					{
						`max by (region) (rate(bizra_attest_certificate_seconds_count{region=~"$region"}[$__rate_interval]))`,
						"{{region}} certificates",
					},
				},
			},
			{
				title: "Raft term",
				question: "Does a region elect too often? Each step is an election. If the line keeps rising, " +
					"look for a slow disk or network.",
				unit:    units.Short,
				queries: []query{{`max by (region) (bizra_raft_term{region=~"$region"})`, "{{region}}"}},
			},
			{
				title: "Gossip latency between regions",
				question: "How long does a message from another region take? The aim is 100 ms, " +
					"if the distance allows it. The time includes the clock skew between sender and receiver.",
				unit:   units.Seconds,
				limits: []limit{{0.1, "orange"}},
				queries: []query{
					{gossipLatency("0.99", "other_regions"), "to {{region}} 99 %"},
					{gossipLatency("0.5", "other_regions"), "to {{region}} half"},
				},
			},
			{
				title: "Gossip latency in a region",
				question: "How long does a message from the leader take to the region's other nodes? The time " +
					"includes the clock skew between sender and receiver.",
				unit: units.Seconds,
				queries: []query{
					{gossipLatency("0.99", "own_region"), "{{region}} 99 %"},
					{gossipLatency("0.5", "own_region"), "{{region}} half"},
				},
			},
			{
				title:    "Entries that a node lacks",
				question: "Which node is behind its region? It should catch up within minutes.",
				unit:     units.Short,
				queries: []query{
					{
						`max by (region) (bizra_ledger_entries{region=~"$region"}) - on (region) group_right () bizra_ledger_entries{region=~"$region"}`,
						"{{instance}}",
					},
				},
			},
			{
				title:    "Silence of the leader",
				question: "Which voter does not hear its leader? After about a second, voters elect another one.",
				unit:     units.Seconds,
				limits:   above(2),
				queries:  []query{{`bizra_raft_last_contact_seconds{region=~"$region"}`, "{{instance}}"}},
			},
			{
				title:    "Free disk",
				question: "Which disk fills up? Below 512 MiB, a node does not lead.",
				unit:     units.BytesIEC,
				limits:   below(2 << 30),
				queries:  []query{{`bizra_disk_free_bytes{region=~"$region"}`, "{{instance}}"}},
			},
			{
				title:    "Memory",
				question: "Does a node need more memory than its machine has?",
				unit:     units.BytesIEC,
				queries:  []query{{`process_resident_memory_bytes{job="bizra", region=~"$region"}`, "{{instance}}"}},
			},
			{
				title: "Entries without a certificate",
				question: "Do other regions sign what this region records? The number should return to 0 when " +
					"agents are idle.",
				unit: units.Short,
				queries: []query{
					{
						`max by (region) (bizra_ledger_entries{region=~"$region"}) - max by (region) (bizra_attest_attested_entries{region=~"$region"})`,
						"{{region}}",
					},
				},
			},
			{
				title:    "Missing signatures",
				question: "Which region holds up the certificates of another one?",
				unit:     units.Short,
				limits:   above(4),
				queries: []query{
					{
						`max by (region, of) (bizra_attest_votes_missing{region=~"$region"})`,
						"{{region}} waits for {{of}}",
					},
				},
			},
		},
	}
}

func governance() board {
	return board{
		name:  "governance",
		title: "bizra: Governance",
		about: "What do the rules deny, and do all nodes follow the same rules?",
		panels: []panel{
			{
				title: "FATE pass rate",
				question: "Which share of the tool calls passes the FATE gate? An alert fires below 99 %. " +
					"`bizra log --denied` shows what was denied.",
				unit:   units.PercentUnit,
				now:    true,
				limits: below(0.99),
				queries: []query{
					{`1 - sum by (region) ` +
						`(rate(bizra_fsm_proofs_total{region=~"$region", code="REJECT_FATE_VIOLATION"}[$__range]))
  / sum by (region) (rate(bizra_fsm_layer_seconds_count{region=~"$region", layer="fate"}[$__range]))`, "{{region}}"},
				},
			},
			{
				title:    "Open circuit breakers",
				question: "How many agents need approval for every call but a read? The Agents page names them.",
				unit:     units.Short,
				now:      true,
				limits:   above(1),
				queries:  []query{{`max by (region) (bizra_fsm_breakers_open{region=~"$region"})`, "{{region}}"}},
			},
			{
				title:    "Evidence against regions",
				question: "Did a region sign two contradicting statements?",
				unit:     units.Short,
				now:      true,
				limits:   above(1),
				queries:  []query{{`max by (of) (bizra_attest_evidence{region=~"$region"})`, "{{of}}"}},
			},
			{
				title: "FATE composite",
				question: "Do tool calls reach the threshold, which is 0.95 unless the constitution sets another? " +
					"Denied calls and pending approvals count too.",
				unit:   units.Short,
				score:  true,
				limits: below(0.95),
				queries: []query{
					{average("bizra_fate_composite", "region"), "{{region}} average"},
					{
						`histogram_quantile(0.01, sum by (region, le) (rate(bizra_fate_composite_bucket{region=~"$region"}[$__rate_interval])))`,
						"{{region}} lowest 1 %",
					},
				},
			},
			{
				title: "FATE scores",
				question: "Which of the four scores lowers the composite? These are averages. " +
					"A score counts only where it was measured.",
				unit:    units.Short,
				score:   true,
				queries: []query{{average("bizra_fate_score", "dimension"), "{{dimension}}"}},
			},
			{
				title: "NTU belief",
				question: "Do the results that agents report change? Belief falls when they get worse. " +
					"It is no rate of success: it rises again while failures continue.",
				unit:  units.Short,
				score: true,
				queries: []query{
					{average("bizra_ntu_belief", "region"), "{{region}} average"},
					{
						`histogram_quantile(0.1, sum by (region, le) (rate(bizra_ntu_belief_bucket{region=~"$region"}[$__rate_interval])))`,
						"{{region}} lowest 10 %",
					},
				},
			},
			{
				title:    "Measured SNR",
				question: "Does outside text steer calls? Then the measured SNR falls.",
				unit:     units.Short,
				score:    true,
				limits:   below(0.85),
				queries: []query{
					{average("bizra_snr_measured", "region"), "{{region}}"},
				},
			},
			{
				title:    "Denied proofs",
				question: "Why are proofs denied? The page on reasons says what to do about each code.",
				unit:     units.OpsPerSecond,
				queries: []query{
					{
						`sum by (code) (max by (region, code) (rate(bizra_fsm_proofs_total{region=~"$region", code!="SUCCESS"}[$__rate_interval]))) > 0`,
						"{{code}}",
					},
				},
			},
			{
				title:    "Accepted proofs",
				question: "How much do agents do in each region?",
				unit:     units.OpsPerSecond,
				queries: []query{
					{
						`max by (region) (rate(bizra_fsm_proofs_total{region=~"$region", code="SUCCESS"}[$__rate_interval]))`,
						"{{region}}",
					},
				},
			},
			{
				title: "Version of the federation document",
				question: "Do all nodes have the same constitution and operators? After an adoption, " +
					"the lines meet within a minute.",
				unit:    units.Short,
				queries: []query{{`bizra_federation_document_version{region=~"$region"}`, "{{instance}}"}},
			},
			{
				title:    "Refusals between regions",
				question: "Which region refuses to sign for another one? Compare the versions of their programs first.",
				unit:     units.Short,
				limits:   above(1),
				queries: []query{
					{`max by (region, of) (bizra_attest_refused_by{region=~"$region"})`, "{{of}} refuses {{region}}"},
				},
			},
		},
	}
}

func economics() board {
	return board{
		name:  "economics",
		title: "bizra: Economics",
		about: "Is the compute market fair, and are there units left? Regions without a market show nothing.",
		panels: []panel{
			{
				title: "Gini coefficient",
				question: "Do a few owners hold most of a resource? Each hourly settlement brings the " +
					"coefficient down to 0.35. It counts free units as shared; that of holdings does not.",
				unit:   units.Short,
				limits: []limit{{0.35, "orange"}, {0.4, "red"}},
				queries: []query{
					{`max by (region) (bizra_market_gini{region=~"$region"})`, "{{region}}"},
					{`max by (region) (bizra_market_holdings_gini{region=~"$region"})`, "{{region}}, of holdings"},
				},
			},
			{
				title:    "Market activity",
				question: "How often do owners buy, price or release licenses, or pay?",
				unit:     units.OpsPerSecond,
				queries: []query{
					{
						`sum by (region) (rate(bizra_fsm_trades_total{region=~"$region"}[$__rate_interval]))`,
						"{{region}}",
					},
				},
			},
			{
				title:    "Holders",
				question: "How many owners take part?",
				unit:     units.Short,
				queries:  []query{{`max by (region) (bizra_market_holders{region=~"$region"})`, "{{region}}"}},
			},
			{
				title: "Units under license",
				question: "Which resource is sold out? Raise its capacity or its price with the next " +
					"federation document.",
				unit:   units.PercentUnit,
				limits: []limit{{0.9, "orange"}},
				queries: []query{
					{
						`max by (region, resource) (bizra_market_units_issued{region=~"$region"} / bizra_market_units_capacity{region=~"$region"})`,
						"{{region}} {{resource}}",
					},
				},
			},
			{
				title:    "Price of a free unit",
				question: "What does a newcomer pay for a unit that nobody holds, in credits?",
				unit:     units.Short,
				queries: []query{
					{
						`max by (region, resource) (bizra_market_unit_price_credits{region=~"$region"})`,
						"{{region}} {{resource}}",
					},
				},
			},
			{
				title: "Where the credits are",
				question: "Can owners still pay? The treasury holds what nobody has received; " +
					"the pot holds tax until the next settlement.",
				unit: units.Short,
				queries: []query{
					{`max by (region) (bizra_market_treasury_credits{region=~"$region"})`, "{{region}} treasury"},
					{`max by (region) (bizra_market_pot_credits{region=~"$region"})`, "{{region}} pot"},
					{
						`max by (region) (bizra_market_supply_credits{region=~"$region"} - bizra_market_treasury_credits{region=~"$region"} ` +
							`- bizra_market_pot_credits{region=~"$region"})`,
						"{{region}} owners",
					},
				},
			},
			{
				title:    "Declared value",
				question: "How much do holders say that their licenses are worth, in credits?",
				unit:     units.Short,
				queries:  []query{{`max by (region) (bizra_market_declared_credits{region=~"$region"})`, "{{region}}"}},
			},
		},
	}
}

func performance() board {
	return board{
		name:  "performance",
		title: "bizra: Performance",
		about: "How fast is a region, and what slows it down?",
		panels: []panel{
			{
				title:    "Decided proofs",
				question: "How many proofs does each region decide?",
				unit:     units.OpsPerSecond,
				queries: []query{
					{
						`max by (region) (sum by (region, instance) (rate(bizra_fsm_proofs_total{region=~"$region"}[$__rate_interval])))`,
						"{{region}}",
					},
				},
			},
			{
				title:    "Proofs turned away",
				question: "Do agents send more than the region can commit?",
				unit:     units.OpsPerSecond,
				limits:   above(1),
				queries: []query{
					{
						`sum by (region) (rate(bizra_raft_proofs_overloaded_total{region=~"$region"}[$__rate_interval]))`,
						"{{region}}",
					},
				},
			},
			{
				title: "Time to commit",
				question: "How long does a majority take to store a batch? If it grows, " +
					"look for a slow disk or network.",
				unit: units.Seconds,
				queries: []query{
					{
						`histogram_quantile(0.99, sum by (region, le) (rate(bizra_raft_commit_seconds_bucket{region=~"$region"}[$__rate_interval])))`,
						"{{region}} 99 %",
					},
					{
						`histogram_quantile(0.5, sum by (region, le) (rate(bizra_raft_commit_seconds_bucket{region=~"$region"}[$__rate_interval])))`,
						"{{region}} half",
					},
				},
			},
			{
				title:    "Time to certificate",
				question: "How long do other regions take to sign? 99 % of the certificates are faster.",
				unit:     units.Seconds,
				queries: []query{
					{
						`histogram_quantile(0.99, sum by (region, le) (rate(bizra_attest_certificate_seconds_bucket{region=~"$region"}[$__rate_interval])))`,
						"{{region}}",
					},
				},
			},
			{
				title:    "Time to execute",
				question: "Which node has a slow disk or processor? 99 % of its batches are faster.",
				unit:     units.Seconds,
				queries: []query{
					{
						`histogram_quantile(0.99, sum by (instance, le) (rate(bizra_fsm_apply_seconds_bucket{region=~"$region"}[$__rate_interval])))`,
						"{{instance}}",
					},
				},
			},
			{
				title:    "Cost of each check",
				question: "Which check takes the time of a proof? This is the average.",
				unit:     units.Seconds,
				queries:  []query{{average("bizra_fsm_layer_seconds", "layer"), "{{layer}}"}},
			},
			{
				title: "NTU observation",
				question: "Is a processor slow or shared? 99 % of the observations should take less than 51 µs, " +
					"including the decoding and encoding of the session's NTU.",
				unit:   units.Seconds,
				limits: above(51.2e-6),
				queries: []query{
					{
						`histogram_quantile(0.99, sum by (instance, le) (rate(bizra_fsm_layer_seconds_bucket{region=~"$region", layer="ntu"}[$__rate_interval])))`,
						"{{instance}}",
					},
				},
			},
			{
				title:    "HTTP requests",
				question: "Which requests are slow? 99 % of them are faster.",
				unit:     units.Seconds,
				queries: []query{
					{
						`histogram_quantile(0.99, sum by (route, le) (rate(bizra_http_request_seconds_bucket{region=~"$region"}[$__rate_interval])))`,
						"{{route}}",
					},
				},
			},
			{
				title:    "Processors in use",
				question: "Does a node need a larger machine?",
				unit:     units.Short,
				queries: []query{
					{
						`rate(process_cpu_seconds_total{job="bizra", region=~"$region"}[$__rate_interval])`,
						"{{instance}}",
					},
				},
			},
		},
	}
}
