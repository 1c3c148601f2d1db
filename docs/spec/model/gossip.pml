/*
 * How a node learns a peer's subscription and limits its bytes, while admission, muting and streams change.
 * README.md explains the cases and the abstractions. test/tools/model.sh runs them.
 *
 * The comments name the functions of package gossip and of go-libp2p-pubsub that each step stands for.
 * Streams can always break. ADMISSION, LIMITS, UNSUBSCRIBES and FLOOD each let the environment do more, and CHANGES
 * limits its number of steps. A setting such as FORGET_MUTED breaks one rule, and must make the search fail.
 */

/* ---- State ---- */

/* What the environment decides. It changes these for a while, and then becomes calm. */
bool nodeAdmits = true; /* the node's ledger lists the peer */
bool peerAdmits = true; /* the peer's ledger lists the node */
bool permitted = true;  /* the peer's role allows the topic */
bool wanted = true;     /* the peer subscribes to the topic */
bool tableFull;         /* other peers have all records, except for the peer's own */
bool calm;

/* The peer's record. */
bool hasRecord;
bool muted;
bool aboveRate; /* its bucket for subscription changes is empty */

/* The peer's streams to the node, in two slots. At most one is live, and the other is being replaced. */
#define FREE 0
#define OPENED 1  /* the node has not looked at it yet */
#define WAITING 2 /* for the handler of the previous stream */
#define READING 3
#define LEAVING 4 /* GossipSub has unregistered the handler, but has not queued CLOSED yet */
#define NONE 2    /* no slot */
byte handler[2];
byte live = NONE;    /* the stream that the peer writes to */
byte current = NONE; /* inboundStreams.open */
bool refused;        /* inboundStream.refused of the current stream */

/* What is in transit on each stream, and GossipSub's queue of incoming events. */
#define EMPTY 0
#define SUBSCRIBE 1
#define UNSUBSCRIBE 2
#define CLOSED 3
byte inTransit[2];
chan incoming = [2] of { byte };

/* The node's stream to the peer. It is FREE, OPENED, READING or DEAD. */
#define DEAD 4 /* GossipSub has not noticed yet */
byte outbound;

bool known;     /* GossipSub on the node lists the peer as a subscriber */
bool resendDue; /* the peer has started resendSubscriptions */
bool resetDue;  /* the node has decided to call resetStreams */

/* A byte limiter holds one burst. These are the empty ones. */
bool recordSpent, untrackedSpent, streamSpent[2];

/* Only the properties read these. */
byte bursts; /* read since the limiters were last refilled */
byte resets; /* by the node, since the environment became calm */
byte opened; /* streams since then, if both sides admit each other */

#define MAY_SUBSCRIBE (nodeAdmits && permitted)
#define HAS_ROOM (hasRecord || !tableFull)
#define ADMITTED (nodeAdmits && peerAdmits)

/* The script reads the name of the violated property from the trace. */
#define require(condition, name) if :: !(condition) -> printf(name); assert(false) :: else fi

/* ---- Streams ---- */

#define me _pid /* the slot of an Inbound process, because those are the first two */

/* GossipSub gives up after a few attempts. Only retryGossipStreams is sure to try again, for an admitted peer. */
#define TRIES(admits) (!calm || (admits))

#ifdef NO_RETRY
bool gaveUp; /* the peer's GossipSub, after the node refused a stream */
#define PEER_TRIES (TRIES(peerAdmits) && !gaveUp)
#else
#define PEER_TRIES TRIES(peerAdmits)
#endif

/* Every endless run opens streams or resets them, so these bounds show that a calm system comes to rest. */
#define RESETS_MAX 2
#define OPENED_MAX 9

inline countOpened() {
	opened = opened + (calm && ADMITTED);
	require(opened <= OPENED_MAX, "result: reset-loop\n")
}

inline breakInbound(slot) {
	live = (live == slot -> NONE : live)
}

inline breakOutbound() {
	outbound = (outbound == FREE -> FREE : DEAD)
}

inline freeSlot() {
	handler[me] = FREE;
	inTransit[me] = EMPTY;
	streamSpent[me] = false
}

/* The peer's write blocks while the stream is full, and is lost if there is none. */
#define CAN_WRITE (live == NONE || inTransit[live] == EMPTY)

inline write(change) {
	if
	:: live != NONE -> inTransit[live] = change
	:: else
	fi
}

#define OTHER (1 - me)

#ifdef NO_REPLACE_WAIT /* handleNewStream by itself waits only for a handler that is still registered */
#define MUST_WAIT (handler[OTHER] == WAITING || handler[OTHER] == READING)
#else
#define MUST_WAIT (handler[OTHER] >= WAITING)
#endif

#if defined(LIMIT_PER_STREAM)
#define CAN_READ_BURST (!streamSpent[me])
#elif defined(UNTRACKED_PER_STREAM)
#define CAN_READ_BURST (HAS_ROOM -> !recordSpent : !streamSpent[me])
#else
#define CAN_READ_BURST (HAS_ROOM -> !recordSpent : !untrackedSpent)
#endif

/* limitedStream.Read and byteLimiter. A peer that gets a record may have used the shared burst just before. */
inline readBurst() {
	printf("node: reads a burst from stream %d\n", me);
	hasRecord = HAS_ROOM;
	recordSpent = recordSpent || hasRecord;
	untrackedSpent = untrackedSpent || !hasRecord;
	streamSpent[me] = true;

	bursts++;
	require(bursts <= recordSpent + untrackedSpent, "result: extra-burst\n")
}

/* The life of the streams in one slot. */
active [2] proctype Inbound() {
end:
	do
	/* handleNewPeer: the first RPC has the subscriptions. */
	:: d_step { handler[me] == FREE && live == NONE && PEER_TRIES ->
		printf("peer: opens stream %d\n", me);
		handler[me] = OPENED;
		live = me;
		inTransit[me] = (wanted -> SUBSCRIBE : EMPTY);
		countOpened()
	}

	/* p2p.ServeStream */
	:: d_step { handler[me] == OPENED && !nodeAdmits ->
		printf("node: refuses stream %d\n", me);
#ifdef NO_RETRY
		gaveUp = true;
#endif
		breakInbound(me);
		freeSlot()
	}

	/* inboundStreams.replace. Handlers can start in any order, so an old stream can replace a newer one. */
	:: d_step { handler[me] == OPENED && nodeAdmits ->
		printf("node: accepts stream %d\n", me);
		current = me;
		refused = false;
		if
		:: MUST_WAIT -> breakInbound(OTHER); handler[me] = WAITING
		:: else -> handler[me] = READING
		fi
	}

	/* handleNewStream. A stream that has ended may still deliver what was in transit. */
	:: d_step { handler[me] == READING && inTransit[me] != EMPTY && nfull(incoming) ->
		hasRecord = HAS_ROOM;
		incoming!inTransit[me];
		inTransit[me] = EMPTY
	}
#ifdef FLOOD
	:: d_step { handler[me] == READING && !calm && CAN_READ_BURST -> readBurst() }
#endif
	:: d_step { handler[me] == READING && live != me ->
		printf("node: stops reading stream %d\n", me);
		handler[me] = LEAVING;
		inTransit[me] = EMPTY
	}
	:: d_step { handler[me] == LEAVING && nfull(incoming) ->
		incoming!CLOSED;
		freeSlot();
		handler[OTHER] = (handler[OTHER] == WAITING -> READING : handler[OTHER]);
		if
		:: current == me -> current = NONE; refused = false
		:: else
		fi
	}
	od
}

/* The node's stream carries nothing that the model needs, but its end erases the peer's subscription. */
active proctype Outbound() {
end:
	do
	:: d_step { outbound == FREE && TRIES(nodeAdmits) ->
		printf("node: opens its stream\n");
		outbound = OPENED;
		countOpened()
	}
	:: d_step { outbound == OPENED && !peerAdmits ->
		printf("peer: refuses the node's stream\n");
		outbound = DEAD
	}
	:: d_step { outbound == OPENED && peerAdmits ->
		printf("peer: accepts the node's stream\n");
		outbound = READING;
#ifndef NO_RESEND
		resendDue = true
#endif
	}

	/* resendSubscriptions */
	:: d_step { resendDue && CAN_WRITE ->
		resendDue = false;
		write((wanted -> SUBSCRIBE : EMPTY))
	}

	/* handleDeadPeers, which is not ordered with the incoming events. */
	:: d_step { outbound == DEAD ->
		printf("node: forgets the subscription, because its own stream has ended\n");
		outbound = FREE;
		known = false
	}
	od
}

/* ---- The node ---- */

#ifdef FORGET_TABLE_FULL
#define RECORDS_TABLE_FULL false
#else
#define RECORDS_TABLE_FULL true
#endif

#ifdef FORGET_MUTED
#define RECORDS_MUTED false
#else
#define RECORDS_MUTED true
#endif

#ifdef FORGET_ABOVE_RATE
#define RECORDS_ABOVE_RATE false
#else
#define RECORDS_ABOVE_RATE true
#endif

#ifdef FORGET_FORBIDDEN
#define RECORDS_FORBIDDEN false
#else
#define RECORDS_FORBIDDEN true
#endif

#ifdef FORGET_UNSUBSCRIBE
#define RECORDS_CHANGE (event == SUBSCRIBE)
#else
#define RECORDS_CHANGE true
#endif

/* recordRefused charges the current stream, which need not be the one that the change came from. */
inline drop(isRecorded) {
	refused = refused || (isRecorded && RECORDS_CHANGE && current != NONE)
}

/* inspectRPC, then subscriptionFilter. */
inline inspect(change) {
	hasRecord = HAS_ROOM;
	if
	:: !hasRecord ->
		printf("node: drops a subscription change, because its table is full\n");
		drop(RECORDS_TABLE_FULL)
	:: hasRecord && muted ->
		printf("node: drops a subscription change, because the peer is muted\n");
		drop(RECORDS_MUTED)
	:: hasRecord && !muted && aboveRate ->
		printf("node: drops a subscription change above the rate\n");
		drop(RECORDS_ABOVE_RATE)
	:: hasRecord && !muted && !aboveRate && !MAY_SUBSCRIBE ->
		printf("node: drops a subscription change, because the peer lacks the permission\n");
		drop(RECORDS_FORBIDDEN)
	:: else ->
		known = (change == SUBSCRIBE);
		printf("node: accepts a subscription change; subscribed: %d\n", known)
	fi
}

/* reserveResubscription */
#if defined(RESET_WHILE_MUTED)
#define WOULD_ACCEPT (HAS_ROOM && !aboveRate)
#elif defined(RESET_WHILE_FULL)
#define WOULD_ACCEPT (!muted && !aboveRate)
#else
#define WOULD_ACCEPT (HAS_ROOM && !muted && !aboveRate)
#endif

#define MUST_RESUBSCRIBE (refused && MAY_SUBSCRIBE && WOULD_ACCEPT)
#define MUST_UNSUBSCRIBE (known && !MAY_SUBSCRIBE && outbound != FREE)

/* updateTopics runs every ten seconds. In a calm system, all other steps have ended by then. */
#define TICK (!resetDue && (!calm || timeout))

active proctype Node() {
	byte event;
end:
	do
	/* processLoop */
	:: d_step { nempty(incoming) ->
		incoming?event;
		if
		:: event == CLOSED ->
			printf("node: forgets the subscription, because a stream of the peer has ended\n");
			known = false
		:: else -> inspect(event)
		fi;
		event = EMPTY
	}

	/* updateTopics, resetUnauthorizedSubscribers and resetStreams */
	:: atomic { TICK && MUST_RESUBSCRIBE ->
		hasRecord = HAS_ROOM;
		resetDue = true
	}
	:: atomic { TICK && MUST_UNSUBSCRIBE -> resetDue = true }
	:: d_step { resetDue ->
		printf("node: resets both streams\n");
		resetDue = false;
		live = NONE;
		breakOutbound();
		resets = resets + calm;
		require(resets <= RESETS_MAX, "result: reset-loop\n")
	}

	:: d_step { aboveRate -> aboveRate = false }

	/* The system is at rest. */
	:: atomic { timeout && !MUST_RESUBSCRIBE && !MUST_UNSUBSCRIBE ->
		if
		:: ADMITTED && HAS_ROOM && !muted ->
			require(known || !wanted || !permitted, "result: lost-subscription\n");
			require(!known || (wanted && permitted), "result: stale-subscription\n");
#ifdef REACH
			require(!(known && resets > 0), "result: reached\n")
#endif
		:: else
		fi
	}
	od
}

/* ---- The environment ---- */

#define toggle(variable, text) variable = !variable; printf(text, variable)

#ifdef CHANGES
byte changes;
#define WHEN(guard) (guard) && changes < CHANGES -> changes++
#else
#define WHEN(guard) (guard)
#endif

active proctype Environment() {
	do
	/* A disconnection breaks both streams. So does the peer's own resetStreams, or a loss of admission. */
	:: d_step { WHEN(live != NONE);
		printf("event: stream %d breaks\n", live);
		live = NONE
	}
	:: d_step { WHEN(outbound == OPENED || outbound == READING);
		printf("event: the node's stream breaks\n");
		outbound = DEAD
	}
#ifdef ADMISSION
	:: d_step { WHEN(true); toggle(nodeAdmits, "event: the node admits the peer: %d\n") }
	:: d_step { WHEN(true); toggle(peerAdmits, "event: the peer admits the node: %d\n") }
	:: d_step { WHEN(true); toggle(permitted, "event: the peer has the permission: %d\n") }
#endif
#ifdef LIMITS
	:: d_step { WHEN(hasRecord); toggle(muted, "event: the peer is muted: %d\n") }
	:: d_step { WHEN(hasRecord && !aboveRate); toggle(aboveRate, "event: the peer is above its rate: %d\n") }
#endif
#if defined(LIMITS) || defined(FLOOD)
	:: d_step { WHEN(true); toggle(tableFull, "event: the table is full: %d\n") }

	/* A record expires after an hour of silence, which has refilled its buckets. */
	:: d_step { WHEN(hasRecord && !muted && !aboveRate && !recordSpent);
		printf("event: the peer's record expires\n");
		hasRecord = false
	}
#endif
#ifdef UNSUBSCRIBES
	:: d_step { WHEN(CAN_WRITE);
		toggle(wanted, "peer: changes its subscription; subscribed: %d\n");
		write((wanted -> SUBSCRIBE : UNSUBSCRIBE))
	}
#endif
#ifdef FLOOD
	:: d_step { WHEN(bursts > 0);
		printf("event: time refills the byte limiters\n");
		bursts = 0;
		recordSpent = false;
		untrackedSpent = false;
		streamSpent[0] = false;
		streamSpent[1] = false
	}
#endif
	:: d_step { printf("event: nothing changes any more\n"); calm = true }; break
	od
}
