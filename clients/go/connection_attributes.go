package ticketing

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	attributesBytesMax = 1024
	// timeMax is the last second of the year 9999. No number in an attribute is larger.
	timeMax = 253_402_300_799
	// detailsFlag asks for the attributes of the reply, as every other attribute does too.
	detailsFlag attributes = "+details\n"
	// retryFlag makes a finish leave its run to the next caller.
	retryFlag attributes = "+retry\n"
	// peekFlag makes a begin only ask whether its run has a record.
	peekFlag attributes = "+peek\n"
)

// attributes are those of one request or reply, as they are sent: "+name value\n" for each.
type attributes string

func attribute(name string, value any) attributes {
	return attributes(fmt.Sprintf("+%s %v\n", name, value))
}

func (a attributes) get(name string) (value string, found bool) {
	for _, frame := range strings.Split(string(a), "\n") {
		if first, value, _ := strings.Cut(frame, " "); first == "+"+name {
			return value, true
		}
	}
	return "", false
}

func (a attributes) number(name string) (value int64, found bool) {
	text, _ := a.get(name)
	if value, err := strconv.ParseInt(text, 10, 64); err == nil && value >= 0 && value <= timeMax {
		return value, true
	}
	return 0, false
}

func (a attributes) outcome() RunOutcome {
	outcome, _ := a.get("outcome")
	return RunOutcome(outcome)
}

// refusal returns the error for a 'b' that names its cause, known or not. Otherwise it returns nil.
func (a attributes) refusal() error {
	cause, isNamed := a.get("cause")
	message, _ := a.get("message")
	switch {
	case !isNamed:
		return nil
	case cause == "bad_attribute":
		return invalid("%s", message)
	}
	return &subError{ErrUnsupported, fmt.Sprintf("the server refused the request (%s): %s", cause, message)}
}

// A slot is the number of a permit. The zero value is none.
type slot struct {
	number  uint16
	isKnown bool
}

// get returns -1 for none, so that a caller who ignores ok does not use another holder's resource.
func (s slot) get() (number int, ok bool) {
	if !s.isKnown {
		return -1, false
	}
	return int(s.number), true
}

// askForSlot returns nothing for an exclusive lock, which has slot 0 without asking.
func askForSlot(limit uint16) attributes {
	if limit == 1 {
		return ""
	}
	return detailsFlag
}

// slot returns the slot in the reply to a request with this limit. A renewal by name has limit 0.
func (a attributes) slot(limit uint16) slot {
	if limit == 1 {
		return slot{isKnown: true}
	}
	number, found := a.number("slot")
	return slot{uint16(number), found && number < holdersMax}
}
