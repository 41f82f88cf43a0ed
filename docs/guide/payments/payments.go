// Payments is one replica of the payment service that ../SERVICES.md explains.
//
// Copy this file into an empty folder, and run `go mod init payments` there. Add the library as its README says, and run:
//
//	go mod tidy && go build && ./payments PORT
//
// `./payments fees` makes up the latest night, if that was missed.
//
// The PG variables name a database with the tables of schema.sql. Without TLS, it needs PGSSLMODE=disable.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sort"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	_ "github.com/lib/pq"
	"github.com/robfig/cron/v3"

	"ticketing"
)

// Give a day of the month or a weekday, not both.
// In a zone with summer time, avoid the hour in which the clocks change.
const defaultSchedule, zone = "30 1 * * *", "UTC"

var (
	errRefused  = errors.New("refused")
	errDatabase = errors.New("the database failed")
)

type service struct {
	db *sql.DB
	// The shutdown closes jobs first and locks last, so that a running job can still lock accounts.
	locks, jobs *ticketing.Client
	schedule    string
	term        atomic.Pointer[ticketing.Leadership]
}

type change struct {
	Account string `json:"account"`
	Amount  int64  `json:"amount"`
}

func (s *service) pay(ctx context.Context, payment, account string, amount int64, wait time.Duration) error {
	options := ticketing.Options{Wait: wait, Retry: true}
	return s.locks.WithLock(ctx, "account/"+account, options, func(ctx context.Context, ticket *ticketing.Ticket) error {
		return s.book(ctx, payment, map[string]uint64{ticket.Key(): ticket.Token()}, change{account, -amount})
	})
}

func (s *service) transfer(ctx context.Context, payment, source, target string, amount int64) error {
	options := ticketing.Options{Wait: 5 * time.Second, Lease: 30 * time.Second, Renew: true, Retry: true}
	tickets, err := s.locks.LockAll(ctx, []string{"account/" + source, "account/" + target}, options)
	if err != nil {
		return err
	}
	defer tickets.Release(ctx)
	return s.book(tickets.Context(ctx), payment, tickets.Tokens(), change{source, -amount}, change{target, amount})
}

// fenced does work in a transaction, unless the database has seen a greater token for one of the keys.
func (s *service) fenced(ctx context.Context, tokens map[string]uint64, work func(*sql.Tx) error) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.Exec("SET LOCAL idle_in_transaction_session_timeout = '30s'"); err != nil {
		return err
	}
	var keys []string
	for key := range tokens {
		keys = append(keys, key)
	}
	// In one order, so that two transactions cannot deadlock on the fence's rows.
	sort.Strings(keys)
	for _, key := range keys {
		if _, err := tx.Exec("CALL check_fence($1, $2)", key, tokens[key]); err != nil {
			return err
		}
	}
	if err := work(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// book fails with errRefused or errDatabase, so that its errors can be told from those of an acquire.
func (s *service) book(ctx context.Context, payment string, tokens map[string]uint64, changes ...change) error {
	err := s.fenced(ctx, tokens, func(tx *sql.Tx) error {
		if isNew, err := insertPayment(tx, payment, changes); !isNew {
			return err // Without an error, an earlier attempt has booked it.
		}
		for _, c := range changes {
			var balance int64
			err := tx.QueryRow("SELECT balance FROM accounts WHERE name = $1", c.Account).Scan(&balance)
			if errors.Is(err, sql.ErrNoRows) || err == nil && balance+c.Amount < 0 {
				return fmt.Errorf("%w: %s is unknown or has too little money", errRefused, c.Account)
			} else if err != nil {
				return err
			}
			if _, err := tx.Exec("UPDATE accounts SET balance = $1 WHERE name = $2", balance+c.Amount, c.Account); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil && !errors.Is(err, errRefused) {
		return fmt.Errorf("%w: %v", errDatabase, err)
	}
	return err
}

// insertPayment reports whether the id is new. It fails with errRefused if the id belongs to another payment.
func insertPayment(tx *sql.Tx, payment string, changes []change) (bool, error) {
	entry, err := json.Marshal(changes)
	if err != nil {
		return false, err
	}
	insert := "INSERT INTO payments (id, changes) VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING id"
	inserted, err := column(tx.Query(insert, payment, string(entry)))
	if err != nil || len(inserted) == 1 {
		return err == nil, err
	}
	different, err := column(tx.Query("SELECT id FROM payments WHERE id = $1 AND changes <> $2", payment, string(entry)))
	if err == nil && len(different) == 1 {
		return false, fmt.Errorf("%w: this id belongs to another payment", errRefused)
	}
	return false, err
}

func answer(err error) (status int, text string) {
	switch {
	case err == nil:
		return 200, "paid"
	case errors.Is(err, errRefused):
		return 402, err.Error()
	case errors.Is(err, ticketing.ErrLockLost) || errors.Is(err, errDatabase):
		log.Print("a payment has an unknown outcome: ", err)
		return 500, "unknown: retry with the same id"
	case errors.Is(err, ticketing.ErrInvalidInput):
		return 400, "give an id, an account in from, an amount above 0, and perhaps another account in to"
	}
	log.Print("a payment was not started: ", err)
	return 503, "not started: retry later"
}

// chargeFees gets a context that ends when the job's lock is lost.
func (s *service) chargeFees(ctx context.Context, ticket *ticketing.Ticket) error {
	run := ticket.Run().ID
	log.Print("charging the fees of ", run)
	accounts, err := column(s.db.QueryContext(ctx, "SELECT name FROM accounts ORDER BY name"))
	if err != nil {
		return err
	}
	for _, account := range accounts {
		err := s.pay(ctx, "fee/"+run+"/"+account, account, 1, time.Minute)
		// An empty account pays no fee.
		if err != nil && !errors.Is(err, errRefused) {
			return err
		}
	}
	return nil
}

// runFees runs the job for the schedule's latest tick, unless that run has a record.
func (s *service) runFees() (ticketing.OnceResult, error) {
	options := ticketing.OnceOptions{
		Schedule: s.schedule, TZ: zone, Wait: 3 * time.Hour, MaxHold: 2 * time.Hour, RetryFailed: true,
	}
	// The shutdown must not cancel this context: a cancelled job gets no record, and would run again on a standby.
	return s.jobs.Once(context.Background(), "fees", options, s.chargeFees)
}

func (s *service) nightly(stopping context.Context) {
	result, err := s.runFees()
	// The shutdown ends a standby's wait with an error.
	if err != nil && (result.Ran || stopping.Err() == nil) {
		log.Print("the fees failed: ", err)
	}
}

// startScheduler gives each call a goroutine of its own, so a standby's wait blocks no other job.
func (s *service) startScheduler(stopping context.Context) *cron.Cron {
	scheduler := cron.New(cron.WithLocation(must(time.LoadLocation(zone))))
	must(scheduler.AddFunc(s.schedule, func() { s.nightly(stopping) }))
	scheduler.Start()
	return scheduler
}

func (s *service) isLeader() bool {
	term := s.term.Load()
	return term != nil && term.Remaining() > 0
}

// lead stands for election again after each term, until stopping ends.
func (s *service) lead(stopping context.Context, name string) {
	for stopping.Err() == nil {
		if err := s.serveTerm(stopping, name); err != nil && stopping.Err() == nil {
			log.Print("not leading: ", err)
			time.Sleep(time.Second)
		}
	}
}

func (s *service) serveTerm(stopping context.Context, name string) error {
	term, err := s.locks.Elect(stopping, "receipts", name, 10*time.Second)
	if err != nil {
		return err
	}
	defer term.Resign(context.Background())
	s.term.Store(term)
	log.Print("leading")
	ctx := term.Context(context.Background())
	for stopping.Err() == nil && term.Err() == nil {
		wasDue, err := s.tryNextReceipt(ctx, map[string]uint64{term.Key(): term.Token()})
		if err != nil {
			return err
		}
		if !wasDue {
			select {
			case <-stopping.Done():
			case <-time.After(time.Second):
			}
		}
	}
	return term.Err()
}

// claimReceipt postpones a receipt before it is tried, so one that fails in any way does not hold up the others.
const claimReceipt = `
	UPDATE payments
	SET receipt_attempts = receipt_attempts + 1, receipt_due = now() + interval '1 minute' * 2 ^ receipt_attempts
	WHERE id = (SELECT id FROM payments WHERE NOT receipt_sent AND receipt_due <= now() ORDER BY receipt_due LIMIT 1)
	RETURNING id`

// tryNextReceipt reports whether a receipt was due. It fails only if the database does.
func (s *service) tryNextReceipt(ctx context.Context, tokens map[string]uint64) (bool, error) {
	var claimed []string
	err := s.fenced(ctx, tokens, func(tx *sql.Tx) (err error) {
		claimed, err = column(tx.Query(claimReceipt))
		return err
	})
	if err != nil || len(claimed) == 0 {
		return false, err
	}
	payment := claimed[0]
	if err := mail(ctx, payment); err != nil {
		log.Printf("could not mail %q: %q", payment, err)
		return true, nil
	}
	// Without ctx or the fence, because the mail has left even if the term has ended since.
	_, err = s.db.Exec("UPDATE payments SET receipt_sent = true WHERE id = $1", payment)
	return true, err
}

func mail(ctx context.Context, payment string) error {
	log.Printf("receipt for %q", payment) // A real service would send mail, with ctx and a timeout.
	return nil
}

// column reads the result of a query for one column of text.
func column(rows *sql.Rows, err error) ([]string, error) {
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var values []string
	for rows.Next() {
		var value string
		if err := rows.Scan(&value); err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, rows.Err()
}

func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, text := 404, "not found"
	switch r.Method + " " + r.URL.Path {
	case "GET /leads":
		status, text = 200, "no"
		if s.isLeader() {
			text = "yes"
		}
	case "POST /pay":
		status, text = answer(s.attempt(r))
	}
	w.WriteHeader(status)
	fmt.Fprintln(w, text)
}

func (s *service) attempt(r *http.Request) error {
	query := r.URL.Query()
	payment, source, target := query.Get("id"), query.Get("from"), query.Get("to")
	amount, err := strconv.ParseInt(query.Get("amount"), 10, 64)
	switch {
	case err != nil || amount <= 0 || payment == "" || source == "" || source == target:
		return ticketing.ErrInvalidInput
	case target == "":
		return s.pay(r.Context(), payment, source, amount, 5*time.Second)
	}
	return s.transfer(r.Context(), payment, source, target, amount)
}

// must ends the program if a step of its start has failed.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func (s *service) serve(port string) {
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	scheduler := s.startScheduler(stopping)
	resigned := make(chan struct{})
	go func() {
		defer close(resigned)
		s.lead(stopping, must(os.Hostname())+":"+port)
	}()
	server := &http.Server{Addr: "127.0.0.1:" + port, Handler: s, ReadTimeout: 10 * time.Second}
	go func() {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()

	<-stopping.Done()
	s.jobs.Close()                        // Ends a standby's wait. A running job keeps its lock.
	server.Shutdown(context.Background()) // Waits for the requests in progress.
	<-scheduler.Stop().Done()             // Waits for a running job and its record.
	<-resigned                            // A leader finishes its step first.
	s.locks.Close()
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: payments PORT|fees")
	}
	config := must(ticketing.ConfigFromEnv())
	s := &service{
		db:       must(sql.Open("postgres", "")),
		locks:    must(ticketing.New(config)),
		jobs:     must(ticketing.New(config)),
		schedule: os.Getenv("FEE_SCHEDULE"),
	}
	if s.schedule == "" {
		s.schedule = defaultSchedule
	}
	if os.Args[1] == "fees" {
		_, err := s.runFees()
		s.jobs.Close()
		s.locks.Close()
		if err != nil {
			log.Fatal("the fees failed: ", err)
		}
		return
	}
	s.serve(os.Args[1])
}
