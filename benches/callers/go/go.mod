module caller

go 1.19

require ticketing v0.0.0

replace ticketing => ../../../clients/go
