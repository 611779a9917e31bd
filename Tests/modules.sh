# Sourced by scripts that invoke the compiler directly. Requires an existing release build.
# Sets `build` to the build directory and `modules` to the compiler flags that locate its modules.
build=$(swift build -c release --show-bin-path)
modules=(-I "$build/Modules")
# Add the module maps of the C dependencies.
while read -r map; do modules+=(-Xcc "-fmodule-map-file=$map"); done < <(
  find "$build" -mindepth 2 -maxdepth 2 -name module.modulemap
  # The examples share the build directory, and GRDB has several maps for one module.
  find .build/checkouts Sources -name module.modulemap -not -path '*/Benchmarks/*' \
    -not -path '*/GRDB.swift/*'
)
