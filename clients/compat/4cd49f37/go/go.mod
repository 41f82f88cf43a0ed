module program

go 1.19

require ticketing v0.3.0

replace ticketing => ../../../go
