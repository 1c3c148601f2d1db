/*
 * How regions come to trust the state of a mirror that started from a snapshot, while key sets change and expire.
 * README.md explains the cases and the abstractions. test/tools/model.sh runs them.
 *
 * Read it in this order: what a region signs (publish), what it accepts (PROVEN), and the steps (Region).
 * A setting such as FEW_PREVIOUS breaks one rule, and must make the search fail.
 */

/* ---- Scenarios ---- */

/* A set of regions is a bit mask. O is the origin. */
#define O 1
#define A 2
#define B 4
#define C 8
#define D 16
#define REGIONS 5
#define ORIGIN 0 /* the index of O */

/* Key sets are numbered from 1. */
#ifndef KEY_SETS
#define KEY_SETS 3
#endif

#if defined(JOIN_LEAVE)
#define MEMBERS(k) ((k) == 1 -> (O|A|B|C) : ((k) == 2 -> (O|A|B|C|D) : (O|A|B|D)))
#else
#define MEMBERS(k) (O|A|B|C)
#endif

/* A Byzantine region has signed everything, so it takes no steps. Cases with REACH check progress, and have none. */
#ifdef REACH
#define LIARS 0
#else
#define LIARS O
#endif

#ifndef SILENT_FROM
#define SILENT_FROM 9 /* C does not adopt this key set or a later one */
#endif

/* ---- State ---- */

/*
 * There are two checkpoints. BAD has a false state. GOOD is a later seal with the true state. The false state converges
 * to the true one, so a mirror that starts from BAD has both.
 */
#define BAD 0
#define GOOD 1
#define LOST 2

#define AT(i, c) (2 * (i) + (c)) /* index of a table by region or key set, and by checkpoint */
#define HAS(set, i) ((((set) >> (i)) & 1) == 1)
#define ADD(set, i) set = set | (1 << (i))

/* What each region has in its Raft. In all tables, key set 0 means none. */
byte keys[REGIONS];      /* the active key set */
byte voted[2 * REGIONS]; /* by region and checkpoint: the key set of the latest remembered vote */
byte misled;             /* the regions that follow a forged chain of documents */

/* Each region's mirror. */
byte start[REGIONS] = LOST; /* the checkpoint that it imported */
byte verified[2 * REGIONS]; /* by region and checkpoint: the key set of the latest verification that covers it */

/* What honest regions have signed, by key set and checkpoint. Anybody may receive it at any time, or never. */
byte votes[2 * (KEY_SETS + 1)];
byte activeVouchers[2 * (KEY_SETS + 1)];
byte allVouchers[2 * (KEY_SETS + 1)]; /* "active" or "previous" */

byte oldest = 1; /* the key sets before this one have expired: the adversary has all their keys */

/* A constant table and scratch variables, which are not part of a state. */
hidden byte count[32]; /* by set of regions: its size */
hidden byte k, seal;

/* ---- Quorums ---- */

#define N(k) count[MEMBERS(k)]
#define FAULTS(k) ((N(k) - 1) / 3)
#define SIGNERS(set, k) count[((set) | LIARS) & MEMBERS(k)]
#define IS_QUORUM(set, k) (SIGNERS(set, k) > 2 * N(k) / 3)
#define CERTIFIED(k, c) IS_QUORUM(votes[AT(k, c)], k)

#define REACHED(k, r) (keys[r] >= (k) -> 1 << (r) : 0)
#define ADOPTED(k) ((REACHED(k, 0) | REACHED(k, 1) | REACHED(k, 2) | REACHED(k, 3) | REACHED(k, 4)) & ~misled)

#define NAME (me == ORIGIN -> 'O' : 'A' + me - 1)
#define FORGEABLE(k) (LIARS != 0 && ((k) < oldest || HAS(misled, me)))

/* The script reads the name of the violated property from the trace. */
#define require(condition, name) if :: !(condition) -> printf(name); assert(false) :: else fi

/* ---- What a region signs ---- */

/* The basis of a verification or a vote that was made under the key set "under". */
#ifdef TRUST_SURVIVES
#define IS_ACTIVE(under) ((under) > 0)
#else
#define IS_ACTIVE(under) ((under) >= keys[me])
#endif

#if defined(ANY_PREVIOUS)
#define IS_PREVIOUS(under) ((under) > 0)
#elif defined(NO_PREVIOUS)
#define IS_PREVIOUS(under) false
#else
#define IS_PREVIOUS(under) ((under) > 0 && (under) == keys[me] - 1)
#endif

#define CAN_VOTE(c) (me == ORIGIN -> (c) == GOOD : IS_ACTIVE(verified[AT(me, c)]))
#define VOUCHES_ACTIVE(c) (CAN_VOTE(c) || IS_ACTIVE(voted[AT(me, c)]))
#define VOUCHES_PREVIOUS(c) (IS_PREVIOUS(verified[AT(me, c)]) || IS_PREVIOUS(voted[AT(me, c)]))

/* Whether a voucher that the region signs now counts under key set k. Its own key may be the same in all of them. */
#if defined(NO_DOCUMENT)
#define COUNTS_UNDER(k) true
#elif defined(NO_DIGEST)
#define COUNTS_UNDER(k) ((k) == keys[me])
#else
#define COUNTS_UNDER(k) ((k) == keys[me] && !HAS(misled, me))
#endif

/* A vote on a forged chain counts too, because a verifier may know an earlier document only by its version. */
inline vote(checkpoint) {
	voted[AT(me, checkpoint)] = keys[me];

	if
	:: keys[me] >= oldest ->
		ADD(votes[AT(keys[me], checkpoint)], me);
		require(!CERTIFIED(keys[me], BAD), "result: false-certificate\n")
	:: else
	fi
}

inline vouch(checkpoint) {
	for (k : oldest .. KEY_SETS) {
		if
		:: COUNTS_UNDER(k) && VOUCHES_ACTIVE(checkpoint) ->
			ADD(activeVouchers[AT(k, checkpoint)], me);
			ADD(allVouchers[AT(k, checkpoint)], me)
		:: COUNTS_UNDER(k) && !VOUCHES_ACTIVE(checkpoint) && VOUCHES_PREVIOUS(checkpoint) ->
			ADD(allVouchers[AT(k, checkpoint)], me)
		:: else
		fi
	}
}

/*
 * Safety cases track only the signatures on BAD, and assume that GOOD always has enough. Progress cases track those
 * on GOOD, and nobody offers BAD.
 */
#define TRACKED (LIARS != 0 -> BAD : GOOD)

/* A region signs whatever it may at once. One more signature can only help the adversary, so this hides no attack. */
inline publish() {
	if
	:: CAN_VOTE(TRACKED) -> vote(TRACKED)
	:: else
	fi;
	vouch(TRACKED);
	skip /* a d_step cannot end with a loop */
}

/* ---- What a region accepts ---- */

#ifdef FEW_PREVIOUS
#define VOUCHERS_NEEDED(k) (FAULTS(k) + 1)
#else
#define VOUCHERS_NEEDED(k) (2 * FAULTS(k) + 1)
#endif

#define VOUCHED(k, c) (SIGNERS(allVouchers[AT(k, c)], k) >= 2 && ( \
	SIGNERS(activeVouchers[AT(k, c)], k) > FAULTS(k) || \
	HAS(activeVouchers[AT(k, c)], me) || \
	SIGNERS(allVouchers[AT(k, c)], k) >= VOUCHERS_NEEDED(k)))

#ifdef OLD_SIGNATURES /* a vote under any key set counts like an active voucher */
#define EVER_VOTED(r, c) (voted[AT(r, c)] > 0 -> 1 << (r) : 0)
#define SIGNED_BEFORE(k, c) (SIGNERS(EVER_VOTED(1, c) | EVER_VOTED(2, c) | EVER_VOTED(3, c), k) > FAULTS(k))
#else
#define SIGNED_BEFORE(k, c) false
#endif

#define PROVEN(k, c) ((c) > TRACKED || FORGEABLE(k) || CERTIFIED(k, c) || VOUCHED(k, c) || SIGNED_BEFORE(k, c))

#ifdef COVERS_EARLIER
#define FIRST_COVERED(c) start[me]
#else
#define FIRST_COVERED(c) (c)
#endif

inline verify(under, checkpoint) {
	if
	:: checkpoint == BAD -> printf("v%d: %c verifies the false state\n", under, NAME)
	:: else -> printf("v%d: %c verifies the true state\n", under, NAME)
	fi;

	for (seal : FIRST_COVERED(checkpoint) .. TRACKED) {
		verified[AT(me, seal)] = under
	}
#ifndef ONLY_CERTIFICATES
	require(checkpoint == GOOD || FORGEABLE(under), "result: false-state\n");
#endif
	publish()
}

/* ---- Steps ---- */

/* A new mirror inherits no verification. */
inline replaceMirror(checkpoint) {
	start[me] = checkpoint;
	verified[AT(me, BAD)] = 0;
	verified[AT(me, GOOD)] = 0
}

inline import(under, checkpoint) {
	printf("v%d: %c imports a snapshot\n", under, NAME);
	replaceMirror(checkpoint);
	verify(under, checkpoint)
}

/* A key set can be decided once a quorum has the one before it. A region that it removes stays behind. */
#define NEXT (keys[me] + 1)
#define SILENT (HAS(C, me) && NEXT >= SILENT_FROM)
#define CAN_ADOPT (NEXT <= KEY_SETS && HAS(MEMBERS(NEXT), me) && !HAS(misled, me) && !SILENT && \
	(keys[me] < oldest || IS_QUORUM(ADOPTED(keys[me]), keys[me])))

/* One process for each honest region and each checkpoint. That of GOOD also takes the steps that need none. */
proctype Region(byte me, c) {
end:
	do
	/* These two steps happen at the linearizable read: the signatures exist, and the region still has their keys. */
	:: d_step { me != ORIGIN && start[me] != c && PROVEN(keys[me], c) -> import(keys[me], c) }
	:: d_step { me != ORIGIN && start[me] <= c && PROVEN(keys[me], c) -> verify(keys[me], c) }

	:: d_step { c == GOOD && CAN_ADOPT ->
		keys[me]++;
		printf("v%d: %c adopts this key set\n", keys[me], NAME);
		publish()
	}

	:: d_step { c == GOOD && NEXT <= KEY_SETS && FORGEABLE(keys[me]) ->
		keys[me]++;
		ADD(misled, me);
		printf("v%d: %c adopts a forged document\n", keys[me], NAME);
		publish()
	}

#ifndef NO_LOSS
	:: d_step { start[me] == c ->
		printf("v%d: %c loses its mirror\n", keys[me], NAME);
		replaceMirror(LOST)
	}

	:: d_step { voted[AT(me, c)] > 0 ->
		printf("v%d: %c forgets its vote\n", keys[me], NAME);
		voted[AT(me, c)] = 0
	}
#endif

	/* The remaining steps break a rule. */
#ifdef NO_READ /* a lagging voter imports under the keys that its region has left, and then catches up */
	:: d_step { keys[me] > 1 && PROVEN(keys[me] - 1, c) -> import(keys[me] - 1, c) }
#endif
#ifdef FORGED_VERIFICATION /* a verification names only a version, and outlives the forged chain */
	:: d_step { c == GOOD && HAS(misled, me) ->
		keys[me] = oldest;
		misled = misled & ~(1 << me);
		voted[AT(me, BAD)] = 0;
		printf("v%d: %c returns to the genuine chain with its mirror\n", keys[me], NAME);
		publish()
	}
#endif
	od
}

/* One process for each key set but the first. A handover can finish at any time after the adoption. */
proctype KeySet(byte this) {
end:
	do
	:: d_step { this > oldest && IS_QUORUM(ADOPTED(this), this) ->
		printf("v%d: earlier key sets expire\n", this);
		oldest = this;

		/* The adversary can forge these now. Clearing them merges states. */
		for (k : 0 .. AT(this, 0) - 1) {
			votes[k] = 0;
			activeVouchers[k] = 0;
			allVouchers[k] = 0
		}
		skip
	}
	od
}

/* With -DREACH=<goal>, the search must find a state in which only the last key set is left, and the goal holds. */
#define REACH_CERTIFIED CERTIFIED(KEY_SETS, GOOD)
#define REACH_UNPROVEN (verified[AT(me, GOOD)] == KEY_SETS - 1 && !PROVEN(KEY_SETS, GOOD))

init {
	byte me, i;

	atomic {
		for (i : 1 .. 31) {
			count[i] = count[i / 2] + i % 2
		}

		/* A region that joins waits in its first key set, without a mirror. All other mirrors are imported. */
		for (me : 0 .. REGIONS - 1) {
			for (i : 1 .. KEY_SETS) {
				keys[me] = (keys[me] == 0 && HAS(MEMBERS(i) & ~LIARS, me) -> i : keys[me])
			}
			if
			:: keys[me] == 1 && me != ORIGIN -> d_step { import(1, GOOD) }
			:: else
			fi;
			if
			:: keys[me] > 0 ->
				run Region(me, BAD);
				run Region(me, GOOD)
			:: else
			fi
		}

		for (i : 2 .. KEY_SETS) {
			run KeySet(i)
		}
		me = 1 /* a goal is about A */
	}

#ifdef REACH
end:
	atomic { oldest == KEY_SETS && REACH -> require(false, "result: reached\n") }
#endif
}
