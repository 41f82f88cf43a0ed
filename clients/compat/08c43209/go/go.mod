module program

go 1.19

require ticketing v0.4.1

replace ticketing => ../../../go
