/*
 * The safety core of the quorum store: 3 members, 2 clients with one owner token each, one key.
 * It follows stores/quorum/{acquire,renew,holder-round}.ts, stores/redis/lua/*.ts and core/renewer.ts in src/.
 *
 * A sent request may be executed at any later time, or never. A refusal changes nothing, so it is the same as a delay.
 * So is a waiter's choice to ask the arbiter before the other members.
 * A client acts on any sufficient subset of its replies, at any later time, which covers lost replies and pauses.
 * docs/internals/stores/quorum.md gives the bounds, and what is left out.
 */
#define TTL 2
#define STEP 4              /* tokens per tick */
#ifndef HORIZON
#define HORIZON 4           /* ticks */
#endif
#ifndef GRACE
#define GRACE TTL
#endif
#ifndef RESTARTS
#define RESTARTS 1
#endif
#ifndef RENEWALS
#define RENEWALS 1
#endif
#ifndef RETRIES
#define RETRIES 0           /* a holder repeats its acquire request, with the same owner token */
#endif
#ifndef EARLY
#define EARLY 0             /* a waiter is notified too early, is refused, and keeps its owner token */
#endif
#ifndef SKEW
#define SKEW 1              /* member 0's clock is ahead by this many ticks */
#endif
#ifndef AHEAD
#define AHEAD 0             /* member 0's initial counter */
#endif
/* Each of these is 1 to remove a safeguard or an assumption. */
#ifndef NO_CLOCK
#define NO_CLOCK 0
#endif
#ifndef NO_WRITE_BACK
#define NO_WRITE_BACK 0
#endif
#ifndef BLIND_WRITE_BACK
#define BLIND_WRITE_BACK 0
#endif
#ifndef COUNT_HIGHER
#define COUNT_HIGHER 0
#endif
#ifndef NO_RESTORE
#define NO_RESTORE 0
#endif
#ifndef FROM_REPLY
#define FROM_REPLY 0
#endif
#ifndef JUMPS
#define JUMPS 0
#endif
#ifndef EXCLUSION
#define EXCLUSION 1         /* 0 checks only the tokens */
#endif

/* Both checks need two wins, so the search stops when a second one is impossible. */
#define OPEN(c) (C[c].phase != ended && (C[c].phase != holding || retries < RETRIES))
#define RELEVANT (OPEN(0) + OPEN(1) + (issued > 0) >= 2)

#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define BIT(m) (1 << (m))
#define MAJORITY(s) ((s) == 3 || (s) >= 5)
#define CLOCK(m) (NO_CLOCK -> 0 : (now + 1 + ((m) == 0 -> SKEW : 0)) * STEP)
#define GRANTS(c) ((C[c].got[0] > 0) | (C[c].got[1] > 0) << 1 | (C[c].got[2] > 0) << 2)
#define GOT(c, s, m) ((s) & BIT(m) -> C[c].got[m] : 0)
#define OWNS(c, m) (M[m].owner == (c) + 1 && M[m].fence == C[c].got[m])

mtype = { idle, voting, writing, holding, ended }
typedef Member { byte owner, fence, left, counter, grace }
typedef Client {
  mtype phase = idle;
  bit isRetry;
  byte left, roundLeft, floor, fence, renewals, mustExceed, got[3];
  byte early, acquires, repairs, renews, acks /* sets of members */
}
Member M[3]; Client C[2];
byte now, restarts, jumps, retries, notified, issued;
hidden byte i;

inline drop(m) { M[m].owner = 0; M[m].fence = 0; M[m].left = 0 }
/* Values that are never read again become 0, so that the search has fewer states. */
#define FORGET(c, m) C[c].got[m] = (C[c].phase == ended && !(C[c].renews & BIT(m)) -> 0 : C[c].got[m])
inline finish(c) {
  C[c].phase = ended; C[c].left = 0; C[c].roundLeft = 0; C[c].acks = 0; C[c].renewals = 0; C[c].mustExceed = 0;
  FORGET(c, 0); FORGET(c, 1); FORGET(c, 2)
}

/* A renewal that is still in flight names the earlier grant, and will be refused. */
inline grant(c, m, atLeast) {
  M[m].counter = MAX(MAX(M[m].counter + 1, CLOCK(m)), atLeast);
  M[m].owner = c + 1; M[m].fence = M[m].counter; M[m].left = TTL;
  C[c].got[m] = M[m].fence; C[c].renews = C[c].renews & ~BIT(m); FORGET(c, m);
  printf("member %d grants %d to client %d\n", m, M[m].fence, c)
}

/* The scripts. A write-back is a renewal with a floor. */
#define SERVE(c, m) \
  :: d_step { C[c].acquires & BIT(m) && !M[m].owner && !M[m].grace -> \
       grant(c, m, C[c].floor); C[c].acquires = C[c].acquires & ~BIT(m) } \
  :: d_step { C[c].repairs & BIT(m) && !M[m].owner && !M[m].grace -> \
       grant(c, m, C[c].fence); C[c].repairs = C[c].repairs & ~BIT(m) } \
  :: d_step { C[c].isRetry && C[c].acquires & BIT(m) && OWNS(c, m) -> \
       M[m].left = TTL; C[c].acquires = C[c].acquires & ~BIT(m); \
       printf("member %d repeats its grant to client %d\n", m, c) } \
  :: d_step { C[c].renews & BIT(m) && OWNS(c, m) -> \
       M[m].left = TTL; M[m].counter = MAX(M[m].counter, C[c].fence); C[c].renews = C[c].renews & ~BIT(m); \
       C[c].acks = (C[c].phase == writing || C[c].roundLeft -> C[c].acks | BIT(m) : 0); \
       FORGET(c, m); printf("member %d renews client %d\n", m, c) } \
  :: d_step { BLIND_WRITE_BACK && C[c].phase == writing && C[c].renews & BIT(m) && !OWNS(c, m) -> \
       C[c].acks = C[c].acks | BIT(m); printf("client %d counts the refusal of member %d\n", c, m) } \
  :: d_step { C[c].phase == ended && M[m].owner == c + 1 -> \
       drop(m); printf("member %d executes the release of client %d\n", m, c) }

/*
 * A request of a waiter's earlier attempt can still be granted, without the waiter's knowledge. A later request finds
 * that grant, and the member restores its TTL.
 */
#define SERVE_EARLY(c, m) \
  :: d_step { C[c].early & BIT(m) && !M[m].owner && !M[m].grace -> \
       M[m].counter = MAX(M[m].counter + 1, CLOCK(m)); M[m].owner = c + 1; M[m].fence = M[m].counter; M[m].left = TTL; \
       C[c].early = C[c].early & ~BIT(m); printf("member %d grants an earlier request of client %d\n", m, c) } \
  :: d_step { EARLY && C[c].phase != ended && C[c].acquires & BIT(m) && M[m].owner == c + 1 -> \
       M[m].left = (NO_RESTORE -> M[m].left : TTL); C[c].got[m] = M[m].fence; C[c].acquires = C[c].acquires & ~BIT(m); \
       printf("member %d repeats that grant to client %d\n", m, c) }

/* A retry keeps its token. It counts no higher grant, and asks members outside `s` to confirm an earlier one. */
#define COUNTS(c, s, m) (GOT(c, s, m) == C[c].fence || COUNT_HIGHER && GOT(c, s, m) > C[c].fence)
#define LAGS(c, s, m) ((s & BIT(m) || C[c].isRetry) && C[c].got[m] && C[c].got[m] <= C[c].fence)
#define COMMIT(c, s) \
  :: d_step { C[c].phase == voting && !(C[c].acquires & s) -> \
       C[c].fence = (C[c].isRetry -> C[c].fence : MAX(MAX(GOT(c, s, 0), GOT(c, s, 1)), GOT(c, s, 2))); \
       for (i : 0 .. 2) { \
         C[c].acks = C[c].acks | COUNTS(c, s, i) << i; C[c].renews = C[c].renews | LAGS(c, s, i) << i \
       }; \
       C[c].acks = (NO_WRITE_BACK -> s : C[c].acks); \
       C[c].renews = (MAJORITY(C[c].acks) -> 0 : C[c].renews & ~C[c].acks); C[c].phase = writing; \
       printf("client %d selects %d\n", c, C[c].fence) }

#define BEGIN(c, proposal) \
  :: d_step { C[c].phase == idle && (c == 0 || C[0].phase != idle) -> \
       C[c].phase = voting; C[c].left = TTL; C[c].floor = proposal; C[c].acquires = 7; C[c].mustExceed = issued; \
       printf("client %d asks, with the floor %d\n", c, C[c].floor) }

/*
 * With exclusion, tokens rise in the order of wins. Without it, they differ, and exceed those issued before the call.
 * A retry's token is not below those. A repair starts at once, where the code can wait for one TTL.
 */
#define CLIENT(c) \
  BEGIN(c, 0) BEGIN(c, (NO_CLOCK -> 0 : (now + 2) * STEP)) \
  SERVE(c, 0) SERVE(c, 1) SERVE(c, 2) COMMIT(c, 3) COMMIT(c, 5) COMMIT(c, 6) COMMIT(c, 7) \
  SERVE_EARLY(c, 0) SERVE_EARLY(c, 1) SERVE_EARLY(c, 2) \
  :: d_step { C[c].phase == idle && !C[c].early && notified < EARLY -> \
       notified++; C[c].early = 7; printf("client %d asks too early\n", c) } \
  :: d_step { C[c].phase == writing && MAJORITY(C[c].acks) -> \
       printf("client %d holds with %d\n", c, C[c].fence); \
       assert(!EXCLUSION || C[1 - c].phase != holding); \
       assert(C[c].isRetry || C[c].fence != issued && C[c].fence > (EXCLUSION -> issued : C[c].mustExceed)); \
       assert(C[c].fence >= C[c].mustExceed); \
       issued = MAX(issued, C[c].fence); C[c].phase = holding; C[c].acks = 0; C[c].mustExceed = 0 } \
  :: d_step { C[c].phase == holding && !C[c].roundLeft && C[c].left < TTL && C[c].renewals < RENEWALS -> \
       C[c].renewals++; C[c].roundLeft = TTL; C[c].renews = GRANTS(c); printf("client %d sends a renewal\n", c) } \
  :: d_step { C[c].phase == holding && C[c].roundLeft && MAJORITY(C[c].acks) -> \
       C[c].left = C[c].roundLeft; C[c].roundLeft = 0; C[c].acks = 0; \
       C[c].repairs = !OWNS(c, 0) | !OWNS(c, 1) << 1 | !OWNS(c, 2) << 2; \
       printf("client %d has renewed\n", c) } \
  :: d_step { C[c].phase == holding && !C[c].roundLeft && retries < RETRIES -> \
       retries++; C[c].isRetry = 1; C[c].phase = voting; C[c].left = TTL; C[c].mustExceed = issued; \
       C[c].acquires = 7; C[c].renews = 0; printf("client %d retries\n", c) } \
  :: d_step { FROM_REPLY && C[c].phase == writing -> C[c].left = TTL } \
  :: d_step { C[c].phase != idle && C[c].phase != ended -> finish(c); printf("client %d releases\n", c) }

#define FAULTS(m) \
  :: d_step { restarts < RESTARTS -> restarts++; drop(m); M[m].counter = 0; M[m].grace = GRACE; \
       printf("member %d restarts empty\n", m) } \
  :: d_step { jumps < JUMPS && M[m].owner -> jumps++; drop(m); printf("member %d expires a lease early\n", m) }

active proctype world() provided (RELEVANT) {
  M[0].counter = AHEAD;
end:
  do
  CLIENT(0) CLIENT(1) FAULTS(0) FAULTS(1) FAULTS(2)
  :: d_step { now < HORIZON -> now++;
       for (i : 0 .. 2) {
         M[i].grace = MAX(M[i].grace, 1) - 1;
         if :: M[i].left > 1 -> M[i].left-- :: else -> drop(i) fi
       };
       for (i : 0 .. 1) {
         C[i].roundLeft = MAX(C[i].roundLeft, 1) - 1;
         if :: C[i].left > 1 -> C[i].left-- :: C[i].left == 1 -> finish(i) :: else fi
       };
       printf("time %d\n", now) }
  od
}
