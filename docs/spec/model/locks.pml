/*
 * The locks that the regions of a federation hold on one origin's ledger, across document versions and a readmission.
 * README.md explains the cases and the abstractions. test/tools/model.sh runs them.
 *
 * Read it in this order: the properties (check), the two functions that change a lock (extendLock, restartLock), and
 * the steps (Region). A setting such as NO_FREEZE breaks one rule, and must make the search fail.
 */

/* ---- Scenarios ---- */

/* A set of regions is a bit mask. O is the origin. */
#define O 1
#define A 2
#define B 4
#define C 8
#define D 16
#define E 32
#define REGIONS 6
#define ORIGIN 0 /* the index of O */

/* V1 to V4 are the members of each version. Version READMIT begins a new generation of the origin. */
#if defined(FIXED)
#define VERSIONS 1
#define V1 (O|A|B|C)

#elif defined(JOIN)
#define VERSIONS 2
#define V1 (O|A|B|C)
#define V2 (O|A|B|C|D)

#elif defined(REPLACE) /* C lies and is replaced. After that, the origin lies. */
#define VERSIONS 2
#define V1 (O|A|B|C)
#define V2 (O|A|B|D)
#define LIARS C
#define ORIGIN_TURNS 2
#define RETIRES(v) ((v) == 2)
#define REPLACES_LIAR(v) ((v) == 2)

/*
 * A replacement beside a Byzantine origin takes seven regions, which are too many to search. So here, B and C do not
 * count as faults. The rule is the same: the complete reports outnumber the liars that stay plus f.
 */
#elif defined(REPLACE_TWICE)
#define VERSIONS 3
#define V1 (O|A|B|C)
#define V2 (O|A|B|D)
#define V3 (O|A|D|E)
#define RETIRES(v) ((v) >= 2)

#elif defined(JOIN_LEAVE) /* The quorums {O, B, C} of version 1 and {O, A, D} of version 3 share only the origin. */
#define VERSIONS 3
#define V1 (O|A|B|C)
#define V2 (O|A|B|C|D)
#define V3 (O|A|B|D)
#define RETIRES(v) ((v) == 3)

#elif defined(REPLACE_ROTATE) /* The handover to version 4 can rely on the one to version 2, which may have deceived. */
#define VERSIONS 4
#define V1 (O|A|B|C)
#define V2 (O|A|B|D)
#define V3 (O|A|B|D)
#define V4 (O|A|B|D)
#define RETIRES(v) ((v) >= 2)

#elif defined(SOLE_ORIGIN) /* The origin is a quorum by itself at first, and lies as soon as the federation tolerates it. */
#define VERSIONS 4
#define V1 (O)
#define V2 (O|A)
#define V3 (O|A|B)
#define V4 (O|A|B|C)
#define LIARS 0
#define ORIGIN_TURNS 4

#elif defined(READMISSION)
#define VERSIONS 2
#define V1 (O|A|B|C)
#define V2 (O|A|B|C)
#define READMIT 2

#elif defined(READMIT_JOIN) /* D learns of keeps only from the reports. */
#define VERSIONS 3
#define V1 (O|A|B|C)
#define V2 (O|A|B|C)
#define V3 (O|A|B|C|D)
#define READMIT 2

#elif defined(JOIN_LEAVE_READMIT) /* Regions that never voted for a certificate can decide what is kept. */
#define VERSIONS 4
#define V1 (O|A|B|C)
#define V2 (O|A|B|C|D)
#define V3 (O|A|B|D)
#define V4 (O|A|B|D)
#define RETIRES(v) ((v) == 3)
#define READMIT 4
#endif

#define NEVER 9
#ifndef LIARS
#define LIARS O /* the regions that are Byzantine from the start */
#endif
#ifndef ORIGIN_TURNS
#define ORIGIN_TURNS NEVER /* an honest origin becomes Byzantine once a quorum has finished this handover */
#endif
#ifndef RETIRES
#define RETIRES(v) false /* the version retires the keys of a region other than the origin */
#endif
#ifndef REPLACES_LIAR
#define REPLACES_LIAR(v) false /* the retired keys belong to one of the f Byzantine regions */
#endif
#ifndef READMIT
#define READMIT NEVER
#endif

/* ---- Ledgers ---- */

/*
 * A ledger is a node of a binary tree, and stands for its checkpoint. A search uses the ledgers 1 to LEDGERS.
 *
 *              1 (empty)
 *        2 (x)           3 (y)
 *    4 (xx)  5 (xy)  6 (yx)  7 (yy)
 */
#ifndef LEDGERS
#define LEDGERS 3
#endif
#define EMPTY 1
#define SIZE(l) ((l) >= 4 -> 2 : (l) / 2)

/* A consistency proof exists exactly if EXTENDS holds. */
#define EXTENDS(late, early) ((late) == (early) || (late) / 2 == (early) || (early) == EMPTY)
#define CONSISTENT(l, m) (EXTENDS(l, m) || EXTENDS(m, l))

/* ---- State ---- */

#define AT(v, l) (((v) - 1) * LEDGERS + (l) - 1) /* index of a table by version and ledger */
#define HAS(set, i) ((((set) >> (i)) & 1) == 1)
#define ADD(set, i) set = set | (1 << (i))

/* What each region has in its Raft. An honest origin's lock on itself is its latest seal. */
byte version[REGIONS];       /* the active version */
byte lock[REGIONS] = EMPTY;
byte finished[VERSIONS + 1]; /* by version: the regions for which the origin is not, or was not, pending */
byte prepared;               /* the regions that have prepared the readmission, which froze their locks */

#ifdef APPROVALS
byte shown[REGIONS]; /* the size of the lock that the region's operators saw last */
byte limit[REGIONS]; /* the size that their approval names */
byte approved;       /* the regions whose operators approve the readmission */
byte approvedOnce;   /* those that ever did; other regions may not have seen a withdrawal */
#endif

/* What honest regions have published. Anybody may receive it at any time, or never. */
byte signers[VERSIONS * LEDGERS];   /* by version and ledger: the regions that signed it */
byte reported[VERSIONS * LEDGERS]; /* by version and ledger: the regions whose reported lock it extends */
byte keeps = EMPTY;                /* what the document of the readmission keeps */

/* The adversary. A Byzantine region has signed, reported and prepared everything, so it takes no steps. */
byte liars = LIARS;
byte oldest = 1; /* the versions before this one have expired: the adversary has all their keys */

/* Only the properties and the operators' assumption read this. */
byte certified[2]; /* by generation: the ledgers that got a certificate under a version that had not expired */

/* Constant tables and scratch variables, which are not part of a state. */
hidden byte members[VERSIONS + 1]; /* by version */
hidden byte count[64];             /* by set of regions: its size */
hidden byte l, m, v, safe;

/* ---- Quorums ---- */

#define N(v) count[members[v]]
#define FAULTS(n) (((n) - 1) / 3)
#define DECISION_QUORUM(n) (((n) + FAULTS(n)) / 2 + 1)
#define GENERATION(v) ((v) >= READMIT -> 1 : 0)

#ifdef SMALL_QUORUM
#define QUORUM(n) (2 * (n) / 3)
#else
#define QUORUM(n) (2 * (n) / 3 + 1)
#endif

/* The liars are part of every quorum that suits them. */
#define IS_QUORUM(set, v) (count[((set) | liars) & members[v]] >= QUORUM(N(v)))
#define CERTIFIED(v, l) IS_QUORUM(signers[AT(v, l)], v)
#define FINISHED(v) IS_QUORUM(finished[v], v)

/*
 * A quorum has prepared the readmission. Commits and later rounds need no step: the first such quorum consists of
 * prepares that were checked, and nothing is decided without it.
 */
#define DECIDED (count[(prepared | liars) & members[READMIT - 1]] >= DECISION_QUORUM(N(READMIT - 1)))

/* ---- Properties ---- */

/* The script reads the name of the violated property from the trace. */
#define require(condition, name) if :: !(condition) -> printf(name); assert(false) :: else fi

/* With -DREACH=<goal>, the search must find a state, to show that the model does something. */
#define REACH_CERTIFIED 1 /* the last version certifies a full ledger, after all earlier ones have expired */
#define REACH_AWAY 2      /* a region that missed a handover takes over a certified ledger in the next one */
#define REACH_CONFIRMED 3 /* a confirmation moves a lock from a fork to the certified ledger */
#define REACH_DROPPED 4   /* a new generation certifies something else in place of an entry after keeps */
#define REACH_LATE 5      /* a late handover under the last version contradicts a certificate of an earlier one */
#define REACH_EARLIER 6   /* only the regions that finished an earlier handover allow this one */
#ifdef REACH
byte certifiedEarlier; /* the ledgers that got a certificate before the last version */
#define reach(goal, condition) require(REACH != goal || !(condition), "result: reached\n")
#else
#define reach(goal, condition) skip
#endif

inline check() {
	for (l : 2 .. LEDGERS) {
		/* The certificates of one generation lie on one ledger, whatever their versions. */
		for (m : 2 .. LEDGERS) {
			for (v : 0 .. 1) {
				require(!(HAS(certified[v], l) && HAS(certified[v], m)) || CONSISTENT(l, m), "result: fork\n")
			}
		}

#if READMIT <= VERSIONS
		/* A readmission can drop the end of the certified ledger, but cannot keep something else instead. */
		require(!(DECIDED && HAS(certified[0], l)) || CONSISTENT(l, keeps), "result: false-keeps\n");

#ifdef APPROVALS
		/* A readmission drops a certified entry only if operators accepted that loss. */
		safe = 0;
		for (m : 0 .. REGIONS - 1) {
			safe = safe + (limit[m] >= SIZE(l))
		}
		require(!(DECIDED && HAS(certified[0], l)) || EXTENDS(keeps, l) || safe >= APPROVALS, "result: unseen-loss\n");
#endif

		/* The new generation begins with what it claims to keep. */
		require(!HAS(certified[1], l) || EXTENDS(l, keeps), "result: rewrite\n")
#endif
	}
}

/* ---- The two functions that change a lock ---- */

#ifdef NO_CONSISTENCY_PROOF
#define CAN_EXTEND(to) (SIZE(to) > SIZE(lock[me]) || (to) == lock[me])
#else
#define CAN_EXTEND(to) EXTENDS(to, lock[me])
#endif

/* For a vote, a handover and an advance. */
inline extendLock(target) {
	assert(CAN_EXTEND(target));
	lock[me] = target
}

/* For a new generation and an operator's confirmation. It needs no proof, and the origin is no longer pending. */
inline restartLock(target) {
	lock[me] = target;
	ADD(finished[version[me]], me)
}

/* ---- Steps ---- */

#define NAME (me == ORIGIN -> 'O' : 'A' + me - 1)
#define HONEST (!HAS(liars, me))
#define PENDING (!HAS(finished[version[me]], me))

/* The mirror is not modeled: it holds whatever suits the adversary. Only an honest origin limits the choice. */
#define SERVED(to) (HAS(liars, ORIGIN) || EXTENDS(lock[ORIGIN], to))

/* Vote: the region moves its lock to a checkpoint and signs it. For the origin, this is a seal. */

#ifdef NO_FREEZE
#define FROZEN false
#elif defined(FREEZE_ON_APPROVAL)
#define FROZEN (HAS(prepared | approved, me) && version[me] < READMIT)
#else
#define FROZEN (HAS(prepared, me) && version[me] < READMIT)
#endif

#define ORIGIN_SIGNED(to) (me == ORIGIN || HAS(liars | signers[AT(version[me], to)], ORIGIN))

/* Signing twice, or under an expired version, adds nothing. What such a vote does to the lock, an advance does too. */
#define MATTERS(to) ((to) != EMPTY && version[me] >= oldest && !HAS(signers[AT(version[me], to)], me))
#define CAN_VOTE(to) (MATTERS(to) && !PENDING && !FROZEN && ORIGIN_SIGNED(to) && CAN_EXTEND(to))

inline sign(ledger) {
	printf("v%d: %c signs %d\n", version[me], NAME, ledger);
	ADD(signers[AT(version[me], ledger)], me);

	if
	:: CERTIFIED(version[me], ledger) ->
		printf("v%d: %d is certified\n", version[me], ledger);
		ADD(certified[GENERATION(version[me])], ledger);
#if REACH == REACH_LATE
		certifiedEarlier = certifiedEarlier | ((version[me] < VERSIONS) << ledger);
#endif
		reach(REACH_CERTIFIED, version[me] == VERSIONS && oldest == VERSIONS && SIZE(ledger) == SIZE(LEDGERS));
		reach(REACH_DROPPED, HAS(certified[0], 4) && HAS(certified[1], 5));
		check()
	:: else
	fi
}

/*
 * A region that may vote for its new lock does so at once. One more signature can only help the adversary, so this
 * hides no attack, and it removes the many states in which the region has not voted yet.
 */
inline voteForLock() {
	if
	:: CAN_VOTE(lock[me]) -> sign(lock[me])
	:: else
	fi;
	skip
}

/*
 * Adopt: the region goes to the next version, at its own pace, and reports its lock. A region that was away adopts
 * several versions in a row. A region that a version removes stays behind, and keeps voting.
 */

#define NEXT (version[me] + 1)
#define MEMBER_OF_NEXT (version[me] < VERSIONS && HAS(members[NEXT], me))
#if defined(APPROVALS) && !defined(REACH) /* a region that has adopted the readmission adds nothing to the loss */
#define CAN_ADOPT false
#elif READMIT <= VERSIONS
#define CAN_ADOPT (MEMBER_OF_NEXT && (NEXT != READMIT || DECIDED))
#else
#define CAN_ADOPT MEMBER_OF_NEXT
#endif

/* The origin reports its own seal, because it may be the only honest signer of a certificate, and lie later. */
#ifdef NO_OWN_REPORT
#define REPORTED_LOCK (me == ORIGIN -> EMPTY : lock[me])
#else
#define REPORTED_LOCK lock[me]
#endif

inline report(next) {
	for (l : 1 .. LEDGERS) {
		if
		:: EXTENDS(l, REPORTED_LOCK) -> ADD(reported[AT(next, l)], me)
		:: else
		fi
	}
}

inline adopt() {
	version[me]++;
	printf("v%d: %c adopts this version; its lock was %d\n", version[me], NAME, lock[me]);

	if
	:: version[me] == READMIT -> /* nothing is handed over to a new generation */
#ifdef REMEMBERED_VOTES
		/* Only a remembered vote within keeps binds the new generation. Here a region remembers just one. */
		l = (SIZE(lock[me]) <= SIZE(keeps) -> lock[me] : EMPTY);
		restartLock(l)
#else
		restartLock(keeps)
#endif
	:: else -> report(version[me])
	fi;

	/* An honest origin knows its own ledger. */
	if
	:: me == ORIGIN -> ADD(finished[version[me]], me)
	:: else
	fi
}

/*
 * Hand over: the region extends its lock to a ledger that extends the locks in a quorum of reports, f+1 of them
 * complete. Until then the origin is pending. A report is complete if its author had finished the previous handover.
 */

#define STAYING(v) (members[(v) - 1] & members[v])
#define SMALLER(v) (N((v) - 1) < N(v) -> N((v) - 1) : N(v))

#ifdef UNCOMPARED_REPORTS /* a report counts although its lock cannot be compared with the mirror */
#define HONEST_REPORTS(v, to) (reported[AT(v, 2)] | reported[AT(v, 3)]) /* all, if LEDGERS is 3 */
#else
#define HONEST_REPORTS(v, to) reported[AT(v, to)]
#endif

#if defined(NO_REPORTS)
#define REPORTS_NEEDED(v) 0
#elif defined(FEW_REPORTS)
#define REPORTS_NEEDED(v) (DECISION_QUORUM(SMALLER(v)) - 1)
#else
#define REPORTS_NEEDED(v) DECISION_QUORUM(SMALLER(v))
#endif

#if defined(NO_REPORTS) || defined(NO_COMPLETENESS)
#define COMPLETE_NEEDED(v) 0
#elif defined(FEW_COMPLETE)
#define COMPLETE_NEEDED(v) (FAULTS(SMALLER(v)) + 1)
#else /* up to f honest regions may have finished the previous handover with reports that retired keys have forged */
#define COMPLETE_NEEDED(v) ((RETIRES(v) -> 2 : 1) * FAULTS(N(v)) + (REPLACES_LIAR(v) -> 0 : 1))
#endif

#define REPORTS(v, to) ((HONEST_REPORTS(v, to) | liars) & STAYING(v))
#define COMPLETE(v, to) (REPORTS(v, to) & (finished[(v) - 1] | liars))
#define ENOUGH(v, to) (count[REPORTS(v, to)] >= REPORTS_NEEDED(v) && count[COMPLETE(v, to)] >= COMPLETE_NEEDED(v))

/* A certificate under the active version replaces the reports, because its signers have handed over. */
#define CERTIFIES(l) ((l) != EMPTY && CERTIFIED(version[me], l))
#define EXTENDS_CERTIFICATE(to) ((to) != EMPTY && (CERTIFIES(to) || CERTIFIES((to) / 2)))

/*
 * So do the reports of 2f+1 regions that finished the same earlier handover, and have stayed since. f is the largest of
 * these versions, which is that of the first, the previous or the active one in every scenario.
 */
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define FAULTS_SINCE(base, v) FAULTS(MAX(N(base), MAX(N((v) - 1), N(v))))

#ifdef FEW_EARLIER
#define EARLIER_NEEDED(base, v) (FAULTS_SINCE(base, v) + 1)
#else
#define EARLIER_NEEDED(base, v) (2 * FAULTS_SINCE(base, v) + 1)
#endif

#ifdef ANY_EARLIER /* a region counts even if it did not finish that handover */
#define FINISHERS(base) members[base]
#else
#define FINISHERS(base) ((finished[base] | liars) & members[base])
#endif

#define FOLLOWS(base, v, to) ((base) + 2 <= (v) && count[REPORTS(v, to) & FINISHERS(base)] >= EARLIER_NEEDED(base, v))
#if VERSIONS >= 3
#define FOLLOWS_EARLIER(v, to) (FOLLOWS(1, v, to) || FOLLOWS(2, v, to))
#else
#define FOLLOWS_EARLIER(v, to) false
#endif

/* Under an expired version, the adversary forges every report. If only one region stays, none is needed. */
#define CAN_HAND_OVER(to) (PENDING && SERVED(to) && CAN_EXTEND(to) && (EXTENDS_CERTIFICATE(to) || \
	version[me] < oldest || count[STAYING(version[me])] == 1 || ENOUGH(version[me], to) || \
	FOLLOWS_EARLIER(version[me], to)))

/*
 * The proof's lemma: a timely handover ends with a lock that extends all certificates. One region that breaks it cannot
 * fork the ledger, so the other properties would not notice.
 */
inline checkHandover() {
#ifdef CHECK_HANDOVER
	for (l : 2 .. LEDGERS) {
		safe = version[me] < oldest || !HAS(certified[GENERATION(version[me])], l) || EXTENDS(to, l);
		safe = safe || count[STAYING(version[me])] == 1; /* two regions tolerate no fault; the next handover has the seal */
		for (v : version[me] .. VERSIONS) {
			safe = safe || FINISHED(v) /* the handover is late */
		}
		require(safe, "result: lost-lock\n")
	}
#endif
	skip
}

/* Prepare: the region votes for the document of the readmission, which freezes its lock. */

#ifdef PREPARE_WHILE_PENDING
#define KNOWS_ALL_CERTIFICATES true
#else
#define KNOWS_ALL_CERTIFICATES (!PENDING)
#endif

#if defined(NO_KEEPS_PROOF)
#define KEEPS_FITS true
#elif defined(UNCOMPARED_KEEPS) /* without a proof, it is enough that keeps is not smaller than the lock */
#define KEEPS_FITS (CONSISTENT(keeps, lock[me]) || SIZE(keeps) >= SIZE(lock[me]))
#else
#define KEEPS_FITS CONSISTENT(keeps, lock[me])
#endif

#ifndef APPROVALS
#define LOSS_ACCEPTED true
#elif defined(NO_LIMIT) || defined(FREEZE_ON_APPROVAL) /* the approvals of any quorum suffice */
#define LOSS_ACCEPTED (count[(approvedOnce | liars) & members[READMIT - 1]] >= DECISION_QUORUM(N(READMIT - 1)))
#else
#define LOSS_ACCEPTED (SIZE(lock[me]) <= SIZE(keeps) || (HAS(approved, me) && SIZE(lock[me]) <= limit[me]))
#endif

#define CAN_PREPARE (NEXT == READMIT && !HAS(prepared, me) && KNOWS_ALL_CERTIFICATES && KEEPS_FITS && LOSS_ACCEPTED)

/* Approve: the operators look at their region's lock, and later accept the loss of the entries up to that size. */

#define MAY_APPROVE (to == EMPTY && HONEST && NEXT == READMIT && !HAS(prepared, me))

inline approve() {
#ifdef INSTANT_APPROVAL
	shown[me] = SIZE(lock[me]);
#endif
	printf("v%d: the operators of %c approve, and saw a lock of size %d\n", version[me], NAME, shown[me]);
	limit[me] = shown[me];
	ADD(approved, me);
#if defined(NO_LIMIT) || defined(FREEZE_ON_APPROVAL)
	ADD(approvedOnce, me)
#endif
}

/*
 * Confirm: the region's operators restart its lock. The state machine cannot check their choice, so this is an
 * assumption. They confirm a checkpoint that is certified under the active version, which has not expired, and that
 * is not smaller than the lock.
 */

#ifdef CONFIRM_SMALLER
#define LARGE_ENOUGH(to) true
#else
#define LARGE_ENOUGH(to) (SIZE(to) >= SIZE(lock[me]))
#endif

#define CAN_CONFIRM(to) (version[me] >= oldest && CERTIFIED(version[me], to) && LARGE_ENOUGH(to))

inline confirm() {
	printf("v%d: the operators of %c confirm %d\n", version[me], NAME, to);
	reach(REACH_CONFIRMED, !CONSISTENT(to, lock[me]));
	restartLock(to);
	voteForLock()
}

/*
 * If there is no such certificate, the operators must know more. Those of the regions in CONFIRM_UNCERTIFIED confirm
 * any checkpoint that extends keeps, every certificate of the generation, and every one that can still be completed
 * with their region's vote or under an earlier version.
 */

#define STILL_AT(v, r) (version[r] <= (v) -> 1 << (r) : 0)
#define COMPLETABLE(v, l) IS_QUORUM(signers[AT(v, l)] | \
	STILL_AT(v, 0) | STILL_AT(v, 1) | STILL_AT(v, 2) | STILL_AT(v, 3) | STILL_AT(v, 4) | STILL_AT(v, 5), v)

#ifdef IGNORE_EARLIER_VERSIONS
#define OPEN(v, l) (HAS(signers[AT(v, l)], me) && COMPLETABLE(v, l))
#else
#define OPEN(v, l) ((HAS(signers[AT(v, l)], me) || (v) < version[me]) && COMPLETABLE(v, l))
#endif

inline confirmIfSafe() {
	safe = version[me] < READMIT || EXTENDS(to, keeps);
	for (l : 2 .. LEDGERS) {
		safe = safe && (EXTENDS(to, l) || !HAS(certified[GENERATION(version[me])], l));
		for (v : oldest .. version[me]) {
			safe = safe && (EXTENDS(to, l) || GENERATION(v) != GENERATION(version[me]) || !OPEN(v, l))
		}
	}

	if
	:: safe -> confirm()
	:: else
	fi;
	skip
}

/*
 * One process for each honest region and each ledger, which takes the steps of that region towards that ledger. The
 * process of the empty ledger also takes the steps that need none. Each step is one command of the region's Raft.
 * (A d_step cannot end with a loop, hence the skips.)
 */
proctype Region(byte me, to) {
end:
	do
	:: d_step { HONEST && CAN_VOTE(to) ->
		extendLock(to);
		sign(to)
	}

	:: d_step { to == EMPTY && HONEST && CAN_ADOPT ->
		adopt();
		voteForLock()
	}

	:: d_step { HONEST && CAN_HAND_OVER(to) ->
		printf("v%d: %c takes over %d\n", version[me], NAME, to);
		reach(REACH_AWAY, version[me] == 3 && !HAS(finished[2], me) && lock[me] == EMPTY && HAS(certified[0], to));
		reach(REACH_LATE, version[me] == VERSIONS && HAS(certifiedEarlier, 2) && to == 3);
		reach(REACH_EARLIER, version[me] >= oldest && !ENOUGH(version[me], to) && !EXTENDS_CERTIFICATE(to));
		checkHandover();
		extendLock(to);
		ADD(finished[version[me]], me);
		voteForLock()
	}

	/* Advance: any extension, at any time, even while the origin is pending or the lock is frozen. */
	:: d_step { HONEST && to != lock[me] && SERVED(to) && CAN_EXTEND(to) ->
		printf("v%d: %c advances to %d\n", version[me], NAME, to);
		extendLock(to);
		voteForLock()
	}

	:: d_step { HONEST && me != ORIGIN && CAN_CONFIRM(to) -> confirm() }
#ifdef CONFIRM_UNCERTIFIED
	:: d_step { HONEST && HAS(CONFIRM_UNCERTIFIED, me) -> confirmIfSafe() }
#endif

#if READMIT <= VERSIONS
	:: d_step { to == EMPTY && HONEST && CAN_PREPARE ->
		printf("v%d: %c prepares to keep %d\n", version[me], NAME, keeps);
		ADD(prepared, me);
		check();
		skip
	}
#endif

#ifdef APPROVALS
	:: d_step { MAY_APPROVE && shown[me] < SIZE(lock[me]) -> shown[me] = SIZE(lock[me]) }
	:: d_step { MAY_APPROVE -> approve() }
#ifndef NO_WITHDRAWAL
	:: d_step { MAY_APPROVE && HAS(approved, me) ->
		printf("v%d: the operators of %c withdraw\n", version[me], NAME);
		approved = approved & ~(1 << me)
	}
#endif
#endif

	/* The remaining steps break a rule. */
#ifdef SIGN_BEFORE_COMMIT /* the leader signs, and its vote is lost with it */
	:: d_step { HONEST && CAN_VOTE(to) -> sign(to); skip }
#endif
#ifdef EARLY_REPORTS /* the region reports when it commits to the next version, and keeps voting */
	:: d_step { to == EMPTY && HONEST && CAN_ADOPT ->
		printf("v%d: %c reports lock %d\n", version[me], NAME, lock[me]);
		report(NEXT);
		skip
	}
#endif
#ifdef ANY_CERTIFICATE /* a certificate of any version replaces a smaller lock; expired versions certify anything */
	:: d_step { HONEST && oldest > 1 && HAS(liars, ORIGIN) && SIZE(to) > SIZE(lock[me]) ->
		printf("v%d: %c replaces lock %d by a forged certificate for %d\n", version[me], NAME, lock[me], to);
		lock[me] = to
	}
#endif
	od
}

#define REACHED(v, r) (version[r] >= (v) -> 1 << (r) : 0)
#define ADOPTED(v) IS_QUORUM( \
	REACHED(v, 0) | REACHED(v, 1) | REACHED(v, 2) | REACHED(v, 3) | REACHED(v, 4) | REACHED(v, 5), v)

/* One process for each version but the first. */
proctype Version(byte this) {
end:
	do
	:: d_step { this >= ORIGIN_TURNS && this <= oldest && !HAS(liars, ORIGIN) && FINISHED(this) -> liars = liars | O }

	/*
	 * Once a quorum has finished the handover to this version, nothing is assumed about earlier ones. Regions that
	 * are away may still use them. Retired keys leak even earlier, because an origin can keep itself pending.
	 */
	:: d_step { this > oldest && (FINISHED(this) || (RETIRES(this) && ADOPTED(this))) ->
		printf("v%d: earlier versions expire\n", this);
		oldest = this;

		/* Nothing reads these any more. Clearing them merges states. */
		for (l : 0 .. AT(this, 1) - 1) {
			signers[l] = 0;
			reported[l] = 0
		}
		skip
	}
	od
}

init {
	byte i, j;

	atomic {
		members[1] = V1;
#if VERSIONS >= 2
		members[2] = V2;
#endif
#if VERSIONS >= 3
		members[3] = V3;
#endif
#if VERSIONS >= 4
		members[4] = V4;
#endif
		for (i : 1 .. 63) {
			count[i] = count[i / 2] + i % 2
		}

		/* A region that joins waits in its first version, with an empty lock and the origin pending. */
		finished[1] = V1;
		for (i : 0 .. REGIONS - 1) {
			for (j : 1 .. VERSIONS) {
				version[i] = (version[i] == 0 && HAS(members[j], i) -> j : version[i])
			}
		}

#if READMIT <= VERSIONS
		/*
		 * Only the document that is decided matters, because preparing another one just freezes a lock. The tree is
		 * symmetric, so one ledger of each size is enough.
		 */
		if
		:: keeps = 2
		:: LEDGERS >= 4 -> keeps = 4
		fi;
#endif

		for (i : 0 .. REGIONS - 1) {
			for (j : 1 .. LEDGERS) {
				if
				:: version[i] > 0 && !HAS(LIARS, i) -> run Region(i, j)
				:: else
				fi
			}
		}
#if VERSIONS >= 2
		for (i : 2 .. VERSIONS) {
			run Version(i)
		}
#endif
	}
}
